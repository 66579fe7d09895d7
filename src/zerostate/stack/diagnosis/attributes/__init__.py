"""The attributes that distinguish two sets of spans."""
