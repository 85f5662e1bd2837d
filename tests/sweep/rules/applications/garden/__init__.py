"""A Django application with a view for each thing that is special about Django."""
