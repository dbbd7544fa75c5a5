version: "2"

run:
  timeout: 30m

linters:
  default: none
  enable:
    - bodyclose # an unclosed response body leaks its connection
    - copyloopvar
    - depguard # import rules
    - durationcheck # multiplication of two durations
    - errcheck
    - errorlint # compare wrapped errors with errors.Is and errors.As
    - forbidigo # no clocks or randomness in the state machine; deletion honors finalizers
    - gocheckcompilerdirectives
    - gosec # unverified TLS, weak cryptography, unsafe archives, cookies and redirects
    - govet
    - ineffassign
    - makezero
    - misspell
    - nilerr # an error is checked but not returned
    - nolintlint # each exclusion names its linter and a reason
    - nosprintfhostport
    - predeclared
    - reassign
    - staticcheck
    - unconvert
    - unused
    - usestdlibvars
    - wastedassign

  settings:
    misspell:
      ignore-rules: [creater] # a field of k8s.io/apiserver
    nolintlint:
      allow-unused: false
      require-explanation: true
      require-specific: true
    gosec:
      excludes:
        # An orchestrator runs the programs, and opens the files and addresses, that users name.
        - G204 # a command with variable arguments
        - G304 # a file with a variable path
        - G702 # input reaches a command
        - G703 # input reaches a path
        - G704 # input reaches an address
        # Containers of any user must be able to use the files that the agent creates for them.
        - G301
        - G302
        - G306
        - G307
        # These rules report mostly correct code.
        - G101 # names such as "token" for constants that are not secret
        - G103 # unsafe, which system calls need
        - G104 # errcheck reports unchecked errors
        - G115 # integer conversions, also of validated ports and of file descriptors
        - G117 # secrets that are encoded in order to be encrypted
        - G404 # math/rand, for jitter and load balancing
        - G602 # an index into a second slice of the same length
        - G706 # input in a log message, which slog quotes
    govet:
      # Only analyzers that "go vet" lacks, because .ci/check runs that too.
      disable-all: true
      enable: [atomicalign, deepequalerrors, httpmux, nilness, reflectvaluecompare, sortslice, unusedwrite]
    staticcheck:
      checks:
        - all
        - -ST1000 # a test in agent checks package comments
        - -ST1003 # generated names follow protobuf's conventions
        - -ST1020 # methods that implement an interface need no comment
        - -ST1021
        - -ST1022
        - -QF1001 # applying De Morgan's law is not always clearer
        - -QF1008 # naming the embedded field shows where a method comes from
    errcheck:
      exclude-functions:
        # Closing a reader cannot lose data.
        - (io.Closer).Close
        - (io.ReadCloser).Close
        - (*os.File).Close
        - (net.Conn).Close
        - (net.Listener).Close
        - (*net.UnixConn).Close
        - (*net.UnixListener).Close
        - (*crypto/tls.Conn).Close
        - golang.org/x/sys/unix.Close
        # A failure to print a message cannot be reported.
        - fmt.Fprint
        - fmt.Fprintf
        - fmt.Fprintln
        - (*text/tabwriter.Writer).Flush
    forbidigo:
      analyze-types: true
      forbid:
        - pattern: ^time\.(Now|Since|Until|After|AfterFunc|NewTimer|NewTicker|Tick|Sleep)$
          msg: "the state machine is replayed on every voter: pass times in the transaction"
        - pattern: ^(rand|crand)\..*$
          pkg: ^(math/rand|math/rand/v2|crypto/rand)$
          msg: "the state machine is replayed on every voter: pass random values in the transaction"
        - pattern: ^unix\.Openat2$
          msg: "a rename elsewhere makes it fail: use disk.Openat2"
        - pattern: ^rapid\.(Check|MakeCheck)$
          msg: "it has no fixed seed, and races with the tests that set one: use testtier.Check"
        - pattern: ^object\.Delete$
          msg: "it ignores finalizers: use object.Remove"
        - pattern: ^backend\.Consensus\.Commit$
          msg: "it skips admission: use Store.Change"
    depguard:
      # Imports go one way: cli → proto ← consensus ← agent → runtime.
      # agent/deps_test.go also checks indirect imports.
      rules:
        proto:
          files: ["**/proto/**"]
          deny:
            - { pkg: github.com/skein-dev/skein/agent, desc: "proto is shared by all other packages" }
            - { pkg: github.com/skein-dev/skein/consensus, desc: "proto is shared by all other packages" }
            - { pkg: github.com/skein-dev/skein/runtime, desc: "proto is shared by all other packages" }
            - { pkg: github.com/skein-dev/skein/cli, desc: "proto is shared by all other packages" }
        consensus:
          files: ["**/consensus/**"]
          deny:
            - { pkg: github.com/skein-dev/skein/agent, desc: "consensus is independent of gossip and objects" }
            - { pkg: github.com/skein-dev/skein/runtime, desc: "consensus is independent of the kernel" }
            - { pkg: github.com/skein-dev/skein/cli, desc: "consensus must not import its callers" }
        state:
          files: ["**/consensus/state/**", "!$test"]
          deny:
            - { pkg: os$, desc: "the state machine is replayed on every voter" }
            - { pkg: net, desc: "the state machine is replayed on every voter" }
            - { pkg: math/rand, desc: "pass random values in the transaction" }
            - { pkg: crypto/rand, desc: "pass random values in the transaction" }
        runtime:
          files: ["**/runtime/**"]
          deny:
            - { pkg: github.com/skein-dev/skein/agent, desc: "drivers must be testable without cluster objects" }
            - { pkg: github.com/skein-dev/skein/consensus, desc: "drivers must be testable without the Raft log" }
            - { pkg: github.com/skein-dev/skein/proto, desc: "drivers must be testable without the API" }
            - { pkg: github.com/skein-dev/skein/cli, desc: "drivers must not import their callers" }
        agent-parts:
          # Packages that may import runtime include node, volume and most of network, which use the
          # kernel; bootstrap, which stops agents; lab; and skeind and agent itself, which do the wiring.
          files:
            - "**/agent/api/**"
            - "**/agent/auth/**"
            - "**/agent/cluster/**"
            - "!**/agent/cluster/bootstrap/**"
            - "**/agent/leader/**"
            - "**/agent/network/sites/**"
            - "**/agent/node/images/pull/**"
            - "**/agent/object/**"
            - "**/agent/scheduling/**"
            - "**/agent/store/**"
          deny:
            - { pkg: github.com/skein-dev/skein/runtime, desc: "these packages must be independent of the kernel" }
            - { pkg: github.com/skein-dev/skein/cli, desc: "the agent must not import the CLI" }
        agent-siblings:
          files: ["**/agent/*/**", "!**/agent/skeind/**", "!**/agent/agenttest/**"]
          deny:
            - { pkg: github.com/skein-dev/skein/agent$, desc: "only skeind and agenttest may import the wiring package" }
            - { pkg: github.com/skein-dev/skein/agent/agenttest, desc: "agenttest is only for whole-cluster tests" }
            - { pkg: github.com/skein-dev/skein/agent/skeind, desc: "a main package" }
        # The leader's controllers do not import each other. agent/deps_test.go has the rules
        # for the remaining ones.
        leader-parts:
          list-mode: lax
          files:
            - "**/agent/leader/autopilot/**"
            - "**/agent/leader/cache/**"
            - "**/agent/leader/controller/**"
            - "**/agent/leader/ingress/**"
            - "**/agent/leader/ipam/**"
            - "**/agent/leader/scheduler/**"
            - "**/agent/leader/service/**"
            - "!$test"
          allow:
            - github.com/skein-dev/skein/agent/leader/cache
            - github.com/skein-dev/skein/agent/leader/controller
            - github.com/skein-dev/skein/agent/leader/reconcile
            - github.com/skein-dev/skein/agent/leader/volume/binding
          deny:
            - { pkg: github.com/skein-dev/skein/agent/leader, desc: "only package leader combines controllers" }
        cli:
          files: ["**/cli/**", "!$test"]
          deny:
            - { pkg: github.com/skein-dev/skein/agent, desc: "the CLI must build for darwin and windows with cgo off" }
            - { pkg: github.com/skein-dev/skein/consensus, desc: "the CLI must build for darwin and windows with cgo off" }
            - { pkg: github.com/skein-dev/skein/runtime, desc: "the CLI must build for darwin and windows with cgo off" }
        tests:
          files: ["$test"]
          deny:
            - { pkg: github.com/stretchr/testify, desc: "testing and go-cmp are enough" }
        log:
          # Exceptions: tests, the two files that adapt raft's and memberlist's loggers to slog,
          # and the demo image's program.
          files: ["!$test", "!**/consensus/raftlogger.go", "!**/agent/cluster/gossip/log.go", "!**/runtime/image/demo/*.go"]
          deny:
            - { pkg: log$, desc: "pass in a *slog.Logger" }
        everywhere:
          files: ["$all"]
          deny:
            - { pkg: io/ioutil, desc: "use os and io" }
            - { pkg: github.com/pkg/errors, desc: "use errors and fmt" }
            - { pkg: github.com/hashicorp/go-multierror, desc: "errors.Join" }

  exclusions:
    generated: strict
    rules:
      # Clocks and randomness are forbidden only in the state machine.
      - path-except: consensus/state/
        linters: [forbidigo]
        text: the state machine is replayed
      - path: consensus/state/.*_test\.go
        linters: [forbidigo]
        text: pass random values
      # Only object.Remove, tests and their fixtures may remove rows directly.
      - path: agent/object/remove\.go|_test\.go|agent/(leader/leadertest|api/apitest|agenttest)/
        linters: [forbidigo]
        text: it ignores finalizers
      - path: internal/dev/testtier/
        linters: [forbidigo]
        text: it has no fixed seed
      # Node joins and status reports are the cluster, not its users.
      - path: agent/api/peer/|_test\.go
        linters: [forbidigo]
        text: it skips admission
      # Tests and their fixtures use their own files, servers and certificates.
      - path: _test\.go|agent/agenttest/|runtime/container/containertest/
        linters: [gosec]
      # Tests may ignore errors and leave responses open.
      - path: _test\.go
        linters: [errcheck, bodyclose]

formatters:
  enable:
    - gofumpt
  exclusions:
    generated: strict

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
