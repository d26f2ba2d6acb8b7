from django.urls import path
from pizza.flows import OrderFlow
from viewflow.contrib.auth import AuthViewset
from viewflow.urls import Site
from viewflow.workflow.flow import FlowAppViewset

site = Site(viewsets=[FlowAppViewset(OrderFlow)])
urlpatterns = [path("accounts/", AuthViewset().urls), path("", site.urls)]
