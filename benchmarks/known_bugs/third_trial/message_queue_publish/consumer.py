from orders import query, queue

while True:
    with queue.process_message() as message:
        if message:
            query("insert into shipments values (%s)", message)
