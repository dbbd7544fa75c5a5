version: "2"

run:
  timeout: 10m

linters:
  default: none
  enable:
    - bodyclose # a response left open holds its connection
    - copyloopvar
    - depguard # who may import whom
    - durationcheck # a duration times a duration
    - errcheck
    - errorlint # wrapped errors are compared by errors.Is and errors.As
    - forbidigo # clocks and chance where replicas must agree
    - gocheckcompilerdirectives
    - govet
    - ineffassign
    - makezero
    - misspell
    - nilerr # an error that was checked and then forgotten
    - nolintlint # an exclusion says what it excludes and why
    - nosprintfhostport
    - predeclared
    - reassign
    - staticcheck
    - unconvert
    - unused
    - usestdlibvars
    - wastedassign

  settings:
    nolintlint:
      require-explanation: true
      require-specific: true
    govet:
      enable-all: true
      disable:
        - fieldalignment # order of fields is for readers
        - shadow # err within an if is how Go is written
    staticcheck:
      checks:
        - all
        - -ST1000 # a test in agent checks package comments, and says what they must hold
        - -ST1003 # generated names follow protobuf's habits
        - -ST1020 # a method that its interface explains needs no sentence of its own
        - -ST1021
        - -ST1022
        - -QF1001 # De Morgan's other side is not always the clearer one
        - -QF1008 # naming the embedded field tells where a method comes from
    errcheck:
      exclude-functions:
        # Closing what was only read from loses nothing.
        - (io.Closer).Close
        - (io.ReadCloser).Close
        - (*os.File).Close
        - (net.Conn).Close
        - (net.Listener).Close
        - (*net.UnixConn).Close
        - (*net.UnixListener).Close
        - (*crypto/tls.Conn).Close
        - golang.org/x/sys/unix.Close
        # What is printed for a person goes where nobody can be told of a failure.
        - fmt.Fprint
        - fmt.Fprintf
        - fmt.Fprintln
        - (*text/tabwriter.Writer).Flush
    forbidigo:
      analyze-types: true
      forbid:
        - pattern: ^time\.(Now|Since|Until|After|AfterFunc|NewTimer|NewTicker|Tick|Sleep)$
          msg: "the state machine is replayed on every machine: times come in with the transaction"
        - pattern: ^(rand|crand)\..*$
          pkg: ^(math/rand|math/rand/v2|crypto/rand)$
          msg: "the state machine is replayed on every machine: chance comes in with the transaction"
    depguard:
      # The tree imports one way: cli → proto ← consensus ← agent → runtime.
      # agent/deps_test.go follows the imports further than one step.
      rules:
        proto:
          files: ["**/proto/**"]
          deny:
            - { pkg: github.com/skein-dev/skein/agent, desc: "generated code, which everyone shares, knows none of us" }
            - { pkg: github.com/skein-dev/skein/consensus, desc: "generated code, which everyone shares, knows none of us" }
            - { pkg: github.com/skein-dev/skein/runtime, desc: "generated code, which everyone shares, knows none of us" }
            - { pkg: github.com/skein-dev/skein/cli, desc: "generated code, which everyone shares, knows none of us" }
        consensus:
          files: ["**/consensus/**"]
          deny:
            - { pkg: github.com/skein-dev/skein/agent, desc: "agreement must not know that gossip or objects exist" }
            - { pkg: github.com/skein-dev/skein/runtime, desc: "agreement must not know that kernels exist" }
            - { pkg: github.com/skein-dev/skein/cli, desc: "agreement must not know its users" }
        state:
          files: ["**/consensus/state/**", "!$test"]
          deny:
            - { pkg: os$, desc: "the state machine is replayed on every machine" }
            - { pkg: net, desc: "the state machine is replayed on every machine" }
            - { pkg: math/rand, desc: "chance comes in with the transaction" }
            - { pkg: crypto/rand, desc: "chance comes in with the transaction" }
        runtime:
          files: ["**/runtime/**"]
          deny:
            - { pkg: github.com/skein-dev/skein/agent, desc: "a driver that knows what a Service is cannot be tested alone" }
            - { pkg: github.com/skein-dev/skein/consensus, desc: "a driver that knows the log cannot be tested alone" }
            - { pkg: github.com/skein-dev/skein/proto, desc: "a driver that knows the API cannot be tested alone" }
            - { pkg: github.com/skein-dev/skein/cli, desc: "a driver must not know its users" }
        agent-parts:
          # node, images and dataplane meet the kernel for everyone, bootstrap stops agents; lab makes
          # machines; skeind and the files of agent itself put the parts together.
          files:
            - "**/agent/api/**"
            - "**/agent/cluster/**"
            - "**/agent/diagnose/**"
            - "**/agent/gossip/**"
            - "**/agent/hostnet/**"
            - "**/agent/identity/**"
            - "**/agent/images/pull/**"
            - "**/agent/leader/**"
            - "**/agent/lease/**"
            - "**/agent/manifest/**"
            - "**/agent/object/**"
            - "**/agent/scheduling/**"
            - "**/agent/printer/**"
            - "**/agent/reconcile/**"
            - "**/agent/store/**"
            - "**/agent/watchdog/**"
          deny:
            - { pkg: github.com/skein-dev/skein/runtime, desc: "of the agent's parts, node, images and dataplane alone know kernels" }
            - { pkg: github.com/skein-dev/skein/cli, desc: "the agent must not know its users" }
        agent-siblings:
          files: ["**/agent/*/**", "!**/agent/skeind/**", "!**/agent/agenttest/**"]
          deny:
            - { pkg: github.com/skein-dev/skein/agent$, desc: "siblings meet only in agent, which only skeind and agenttest import" }
            - { pkg: github.com/skein-dev/skein/agent/agenttest, desc: "it is for tests of the whole" }
            - { pkg: github.com/skein-dev/skein/agent/skeind, desc: "a main package" }
        # The controllers of the leader do not know each other. agent/deps_test.go says
        # what the others may import.
        leader-parts:
          list-mode: lax
          files:
            - "**/agent/leader/autopilot/**"
            - "**/agent/leader/cache/**"
            - "**/agent/leader/controller/**"
            - "**/agent/leader/ipam/**"
            - "**/agent/leader/scheduler/**"
            - "**/agent/leader/service/**"
            - "!$test"
          allow:
            - github.com/skein-dev/skein/agent/leader/cache
            - github.com/skein-dev/skein/agent/leader/controller
            - github.com/skein-dev/skein/agent/leader/volume/binding
          deny:
            - { pkg: github.com/skein-dev/skein/agent/leader, desc: "controllers meet only in leader" }
        cli:
          files: ["**/cli/**", "!$test"]
          deny:
            - { pkg: github.com/skein-dev/skein/agent, desc: "the command line must build for darwin and windows with cgo off" }
            - { pkg: github.com/skein-dev/skein/consensus, desc: "the command line must build for darwin and windows with cgo off" }
            - { pkg: github.com/skein-dev/skein/runtime, desc: "the command line must build for darwin and windows with cgo off" }
            - { pkg: k8s.io/api, desc: "the command line prints what the server answers" }
        tests:
          files: ["$test"]
          deny:
            - { pkg: github.com/stretchr/testify, desc: "testing and go-cmp are enough" }
        log:
          # But for a test that gives one to others, the two files that lead
          # raft's and memberlist's loggers to slog, and the demo image's own
          # program, whose output people read.
          files: ["!$test", "!**/consensus/raftlogger.go", "!**/agent/gossip/log.go", "!**/runtime/image/demo/*.go"]
          deny:
            - { pkg: log$, desc: "a *slog.Logger is passed in" }
        everywhere:
          files: ["$all"]
          deny:
            - { pkg: io/ioutil, desc: "os and io have it all" }
            - { pkg: github.com/pkg/errors, desc: "errors and fmt have it all" }
            - { pkg: github.com/hashicorp/go-multierror, desc: "errors.Join" }

  exclusions:
    generated: strict
    rules:
      # Outside the state machine clocks and chance are handed in by habit, not
      # by rule.
      - path-except: consensus/state/
        linters: [forbidigo]
      # A test may drop what it does not look at, and ends by its own deadline.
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
