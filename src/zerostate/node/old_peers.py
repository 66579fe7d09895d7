"""The message for peers whose release is too old to work with."""

from zerostate.ids import PeerId


def upgrade_message(peer_id: PeerId) -> str:
    return f"{peer_id} runs a release of ZeroState before 0.8.0; upgrade that peer"
