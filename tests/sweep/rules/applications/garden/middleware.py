from django.db import connection


def pass_on(get_response):
    def handle(request):
        with connection.execute_wrapper(pass_query_on):
            return get_response(request)

    return handle


def pass_query_on(execute, *arguments):
    return execute(*arguments)
