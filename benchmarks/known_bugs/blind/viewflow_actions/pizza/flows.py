from viewflow import this
from viewflow.workflow import flow, lock
from viewflow.workflow.flow.views import CreateProcessView, UpdateProcessView

from .models import Order


class OrderFlow(flow.Flow):
    process_class = Order
    lock_impl = lock.CacheLock()

    start = flow.Start(CreateProcessView.as_view(fields=["dish"])).Next(this.cook)
    cook = flow.View(UpdateProcessView.as_view(fields=["minutes"])).Next(this.deliver)
    deliver = flow.View(UpdateProcessView.as_view(fields=["driver"])).Next(this.end)
    end = flow.End()
