"""Watchtower: a service that challenges stale closes on behalf of offline peers.

It has its own key and store. Peers submit each channel's latest state
(`client.WatchtowerClient`); the watchtower (`app.run`) follows the chain and submits
that state if the channel is closed with an older one. It need not be trusted, because
it holds only co-signed states and can do no more with them than either party.
"""
