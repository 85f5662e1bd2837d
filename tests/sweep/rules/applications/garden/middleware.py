def pass_on(get_response):
    def handle(request):
        return get_response(request)

    return handle
