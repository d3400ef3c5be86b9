"""Charges the orders of the ticket shop: payer.py MEMBERS PROVIDER

Any number of these may run, because the provider charges once for each idempotency key.
"""

import json
import sys
import time

import httpx

import coracle

shop, provider = coracle.connect(sys.argv[1]), httpx.Client(base_url=sys.argv[2], trust_env=False)
while True:
    for _, order, cents in coracle.Copy(shop, "to_charge"):
        charge = provider.post("/charge", json={"cents": cents}, headers={"Idempotency-Key": order})
        if charge.status_code in (200, 402):
            result = {"order": order, "is_paid": charge.is_success}
            shop.request(json.dumps({"settle": result}).encode())
    time.sleep(0.2)
