from django.db import migrations


class Migration(migrations.Migration):
    dependencies = (("viewflow", "0001_initial"),)
    operations = (migrations.CreateModel("Order", [], options={"proxy": True}, bases=("viewflow.process",)),)
