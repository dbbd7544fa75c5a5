x-skein:    # "update: auto" is enough, and installs at night; the other settings shorten the demo
  update: {mode: auto, window: "daily ${NEXT_HOURS}", min_age: 0s, interval: 1s}
  trial: {settle: 2s}
