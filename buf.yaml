version: v2
modules:
  - path: proto
lint:
  use:
    - STANDARD
  except:
    # Follow, Logs and Exec stream their frames directly. A wrapper message for each stream would
    # add nothing.
    - RPC_REQUEST_RESPONSE_UNIQUE
    - RPC_RESPONSE_STANDARD_NAME
    - RPC_REQUEST_STANDARD_NAME
breaking:
  use:
    - FILE
