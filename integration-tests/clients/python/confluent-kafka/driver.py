"""Plays one scenario with confluent-kafka."""

import share_worker
from arguments import play
from scenarios import SCENARIOS

play({**SCENARIOS, "share-worker": share_worker.work})
