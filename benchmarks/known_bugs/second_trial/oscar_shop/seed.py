from django.contrib.auth.models import User
from oscar.apps.catalogue.models import Product, ProductClass
from oscar.apps.partner.models import Partner

for name in ["ann", "bob"]:
    User.objects.create_user(name, f"{name}@example.com", "secret")
tickets = ProductClass.objects.create(name="Tickets", requires_shipping=False)
theatre = Partner.objects.create(name="Theatre")
for title in ["hamlet", "faust"]:
    product = Product.objects.create(title=title, product_class=tickets)
    product.stockrecords.create(partner=theatre, partner_sku=title, price=20, num_in_stock=2)
