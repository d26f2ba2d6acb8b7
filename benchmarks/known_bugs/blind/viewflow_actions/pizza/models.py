from viewflow import jsonstore
from viewflow.workflow.models import Process


class Order(Process):
    dish = jsonstore.CharField(max_length=100)
    minutes = jsonstore.IntegerField(default=0)
    driver = jsonstore.CharField(max_length=100)

    class Meta:
        proxy = True
