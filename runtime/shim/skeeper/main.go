// Command skeeper is the shim, the only process on a node that outlives its agents. It starts and
// restarts the agent, reaps orphans and records their exit statuses, copies container output from
// FIFOs to disk, kills Pods whose lease has expired, and freezes Pods on request. It parses no
// complex input and does not use the network. Package shim defines the files through which it
// communicates.
//
//	skeeper SHIM-DIR -- AGENT [ARG...]
//	skeeper hold
//
// The second form is a separate program in the same binary: the pause process of a Pod whose
// containers share a PID namespace. See pause.
//
// SIGTERM stops the agent and then the shim. Containers keep running. SIGHUP executes a new shim in
// place, which takes over the containers. If the reload file exists, the shim executes the command
// in it and restarts the agent; otherwise it re-executes itself. If the agent exits because its
// configuration is invalid or its node was removed, the shim exits too, with a distinct code. Under
// a service manager, the shim sends sd_notify messages on behalf of the agent.
package main

import (
	"os"
	"os/signal"
	"runtime"
	"syscall"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/runtime/shim"
)

// The agent gets its parent-death signal when the thread that started it exits, so all forks and
// execs happen on the main thread.
func init() { runtime.LockOSThread() }

func main() {
	if len(os.Args) == 2 && os.Args[1] == shim.PauseCommand {
		pause()
	}
	if len(os.Args) < 4 || os.Args[2] != "--" {
		logLine("usage: skeeper SHIM-DIR -- AGENT [ARG...]")
		os.Exit(usageCode)
	}
	code, err := run(shim.Dir(os.Args[1]), os.Args[3:])
	if err != nil {
		logLine(err.Error())
		code = 1
	}
	os.Exit(code)
}

// run runs the shim and returns its exit code.
func run(dir shim.Dir, argv []string) (int, error) {
	inherited, terminals := takeInherited()
	if err := dir.Create(); err != nil {
		return 0, err
	}
	lock, err := lockFile(dir.Lock())
	if err != nil {
		dir.DiscardReload()
		return 0, err
	}
	defer lock.Close()
	if err := dir.CommitReload(); err != nil {
		return 0, err
	}
	if err := becomeSubreaper(); err != nil {
		return 0, err
	}
	children := make(chan os.Signal, 1) // one slot is enough: reap handles all children
	signal.Notify(children, syscall.SIGCHLD)
	signals := make(chan os.Signal, 8)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP)
	if err := atomicfile.WriteUnsynced(dir.ShimPID(), pidLine(os.Getpid())); err != nil {
		return 0, err
	}
	out, err := newCollector(dir, terminals)
	if err != nil {
		return 0, err
	}
	for _, fd := range inherited {
		_ = syscall.Close(fd) // the collector has reopened them
	}
	if err := dir.WriteFeatures(os.Getpid()); err != nil {
		return 0, err
	}
	agentHealth, err := newHealth()
	if err != nil {
		return 0, err
	}
	s := supervisor{dir: dir, argv: argv, out: out, health: agentHealth, boot: shim.BootID()}
	if err := s.adopt(); err != nil {
		return 0, err
	}
	_ = os.Unsetenv(reloadedEnv)
	go out.run()
	go newFence(dir, dir.MemoryLeases(), s.boot).run()
	go newFence(dir, dir.Leases(), s.boot).run()
	go newFreezer(dir, s.boot).run()
	err = s.run(children, signals)
	return s.code, err
}

func logLine(text string) { _, _ = os.Stderr.WriteString("skeeper: " + text + "\n") }
