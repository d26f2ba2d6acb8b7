from django.contrib.auth.models import User
from plans.models import BillingInfo, Plan, PlanPricing, Pricing
from plans.signals import activate_user_plan

plan = Plan.objects.create(name="Standard", default=True, available=True)
PlanPricing.objects.create(plan=plan, pricing=Pricing.objects.create(name="month", period=30), price=10)
ann = User.objects.create_user("ann", "ann@example.com", "secret")
BillingInfo.objects.create(
    user=ann, name="Ann", street="Low Street 2", zipcode="10115", city="Berlin", country="DE"
)
activate_user_plan.send(sender=None, user=ann)
