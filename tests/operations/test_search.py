"""The generator and the shrinker, without processes."""

import inspect
import unittest

from .generator import generate
from .procedures import PROCEDURES
from .sequence import parse, text_of
from .shrinker import shrink


class Search(unittest.TestCase):
    def test_a_seed_gives_one_sequence_whose_text_replays_it(self):
        for seed in range(200):
            self.assertEqual(parse(text_of(generate(seed))), generate(seed))

    def test_seeds_reach_every_procedure_with_valid_arguments(self):
        steps = [step for seed in range(500) for step in generate(seed)]
        self.assertEqual({step.name for step in steps}, set(PROCEDURES))
        for step in steps:
            procedure = PROCEDURES[step.name]
            inspect.signature(procedure.run).bind(
                None, **procedure.defaults() | dict(step.arguments)
            )

    def test_the_shrinker_keeps_only_what_the_failure_needs(self):
        def fails(steps):
            names = "".join(step.name for step in steps)
            # `x` hides the failure unless `y` undoes it, so `y` can go only after `x`.
            hidden = "x" in names and "y" not in names
            return names.count("b") > 1 and any(it.get("n") == "2" for it in steps) and not hidden

        steps = parse("x; a n=1; b; c; b; y; a n=2 m=3 topic=T; b; c")
        shortest = shrink(steps, fails, lambda _, name: name != "topic")
        self.assertEqual(text_of(shortest), "b; b; a n=2 topic=T")
