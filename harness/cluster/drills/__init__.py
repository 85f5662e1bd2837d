"""Drills: does the same process of an application work again after an event, and how soon?"""
