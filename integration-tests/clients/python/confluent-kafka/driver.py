"""Plays one scenario with confluent-kafka."""

from arguments import play
from scenarios import SCENARIOS

play(SCENARIOS)
