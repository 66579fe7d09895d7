"""The initial content: a small project for the web pages and a large one for the API."""

import datetime as dt

from ihatemoney.models import Bill, Person, Project, db
from ihatemoney.utils import generate_password_hash
from wsgi import application

BILL_IDS = {"demo": range(1, 51), "trip": range(100, 5001, 2)}

with application.app_context():
    for name, bill_ids in BILL_IDS.items():
        project = Project(
            id=name,
            name=name,
            password=generate_password_hash("laboratory"),
            contact_email="club@example.com",
            default_currency="XXX",
        )
        members = [Person(name=f"member {n}", project=project) for n in range(4)]
        db.session.add_all(members)
        db.session.flush()
        for bill_id in bill_ids:
            bill = Bill(
                amount=bill_id % 37 + 1,
                date=dt.date(2026, 5, 1),
                original_currency="XXX",
                project_default_currency="XXX",
                owers=members,
                payer_id=members[bill_id % 3].id,
                what="groceries",
            )
            bill.id = bill_id
            db.session.add(bill)
    db.session.execute(db.text("SELECT setval('bill_id_seq', 5000)"))
    db.session.commit()
