# Expected: accepted; machine.time.servers has both, in this order, and the change is applied as a trial (Talos 1.13).
machine:
  time:
    servers: [time-b.example.test, time-a.example.test]
