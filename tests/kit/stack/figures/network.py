"""Slowdowns of an executor of the task network."""

from kit.stack.figures.scenario import (
    Scenario,
    arrivals,
    during,
    lasted,
    time_s,
    times,
    varied,
    were_slow,
)
from kit.stack.figures.statements import expect
from kit.stack.reasons import FAULT
from kit.stack.task_network import Network


def slow_executor(random, last_gigafuel=1):
    network, runs, gigafuel = Network(), [], {}
    for at_s, is_slow in arrivals(random):
        amount = last_gigafuel if int(at_s) in FAULT[-10:] else random.choice((1, 2, 4))
        run_s = amount * varied(random, 1.5 if is_slow else 0.3)
        runs.append(network.task("bob", at_s, run_s=run_s, fuel=amount * 10**9))
        gigafuel[runs[-1].span_id] = amount
    slow = during(runs)
    per_gigafuel = times(runs, lambda each: time_s(each) / gigafuel[each.span_id])
    symptom = expect("slow_program", unit=" per gigafuel", **per_gigafuel)
    return Scenario(network, [lasted("slow", slow), symptom, were_slow(len(slow))])


def slow_executor_of_large_tasks(random):
    return slow_executor(random, last_gigafuel=8)


def slow_connection_to_executor(random):
    network = Network()
    for at_s, is_slow in arrivals(random):
        network.task("bob", at_s, call_s=varied(random, 2 if is_slow else 0.02))
    calls = [
        each for each in network.recorded if each.name == "p2p.message.task_request"
    ]
    slow = during(calls)
    symptom = expect("slow_peer", is_link=True, **times(calls))
    return Scenario(network, [lasted("slow", slow), symptom, were_slow(len(slow))])


SCENARIOS = (slow_executor, slow_executor_of_large_tasks, slow_connection_to_executor)
