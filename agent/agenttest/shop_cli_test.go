package agenttest

import (
	"context"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/cli"
)

// A shopUser has a token and a directory with the project.
type shopUser struct{ name, token, dir string }

// A command is one run of the real CLI, on a host of its own.
type command struct {
	host      netip.Addr
	interrupt context.CancelFunc // like Ctrl-C
	done      chan struct{}

	// These fields are set when done is closed.
	code   int
	output string
}

func (c *command) exited() bool {
	select {
	case <-c.done:
		return true
	default:
		return false
	}
}

// clientLag gives each request a duration, so that a mishap can fall between any two.
const clientLag = 5 * time.Millisecond

// launch starts a command.
func (s *shop) launch(user shopUser, args ...string) *command {
	s.note("%s: skein %s", user.name, strings.Join(args, " "))
	s.lastClient = s.lastClient.Next()
	ctx, cancel := context.WithCancel(context.Background())
	cmd := &command{host: s.lastClient, interrupt: cancel, done: make(chan struct{})}

	host := s.net.Host(cmd.host)
	var servers []string
	for _, i := range s.random.Perm(len(s.machines)) {
		addr := s.machines[i].addr
		servers = append(servers, "https://"+addr.String())
		s.net.SetLag(cmd.host, addr.Addr(), clientLag)
	}
	args = slices.Concat([]string{"--server", strings.Join(servers, ","), "--token", user.token}, args)

	dial := func(ctx context.Context, _, address string) (net.Conn, error) {
		to, err := netip.ParseAddrPort(address)
		if err != nil {
			return nil, err
		}
		ctx, cancel := context.WithTimeout(ctx, dialTimeout)
		defer cancel()
		return host.Dial(ctx, to)
	}

	s.commands.Go(func() {
		defer close(cmd.done)
		defer cancel()
		defer context.AfterFunc(s.ctx, cancel)()
		defer s.net.Crash(cmd.host) // the process exits

		if err := cmd.run(ctx, args, cli.Console{Dial: dial}, s.dir); err != nil {
			s.fail("run the CLI: %v", err)
		}
		s.note("%s: exit code %d", user.name, cmd.code)
		s.trace.add("OUTPUT", "\n%s", cmd.output)
	})
	return cmd
}

func (c *command) run(ctx context.Context, args []string, console cli.Console, dir string) error {
	file, err := os.CreateTemp(dir, "output-")
	if err != nil {
		return err
	}
	defer file.Close()

	console.In = file // always at its end
	console.Out = file
	console.Err = file
	c.code = cli.Run(ctx, args, console)

	output, err := os.ReadFile(file.Name())
	c.output = string(output)
	return err
}

// finish waits until a command has exited. It interrupts the command if a check fails meanwhile.
func (s *shop) finish(cmd *command) *command {
	s.await("the command exits", func() string {
		if !cmd.exited() {
			return "it is still running"
		}
		return ""
	})
	cmd.interrupt()
	<-cmd.done
	return cmd
}

// mustRun runs a command that must succeed, and returns its output.
func (s *shop) mustRun(user shopUser, args ...string) string {
	cmd := s.finish(s.launch(user, args...))
	if cmd.code != 0 && !s.violated() {
		s.fail("%q failed with exit code %d:\n%s", args, cmd.code, cmd.output)
	}
	return strings.TrimSpace(cmd.output)
}

// A mishap disturbs a command at a random time.
type mishap string

const (
	noMishap     mishap = ""
	lostClient   mishap = "the client loses its network"
	ctrlC        mishap = "the user presses Ctrl-C"
	shortTimeout mishap = "the client times out"
	killedLeader mishap = "the leader's agent is killed"
	lostLeader   mishap = "the leader loses power"
)

// hitsNode reports whether the mishap may restart containers and fail over volumes.
func (m mishap) hitsNode() bool {
	return slices.Contains([]mishap{killedLeader, lostLeader, lostDatabase, lostWorker}, m)
}

// launchDisturbed starts a command, and returns after the step's mishap.
func (s *shop) launchDisturbed(user shopUser, args ...string) *command {
	limit := pickOne(s.random, 300*time.Millisecond, 2*time.Second, 5*time.Second)
	delay := time.Duration(1+s.random.Int64N(limit.Milliseconds())) * time.Millisecond
	outage := pickOne(s.random, time.Second, 2*time.Second, 8*time.Second)

	switch s.step.mishap {
	case noMishap:
		return s.launch(user, args...)
	case shortTimeout:
		return s.launch(user, append(args, "--timeout", delay.String())...)
	}

	cmd := s.launch(user, args...)
	leader := s.leader()
	s.pass(delay)
	s.note("after %s, %s", delay, s.step.mishap)

	switch s.step.mishap {
	case lostClient:
		s.net.PowerOff(cmd.host)
		cmd.interrupt() // the cluster does not see this
		return cmd
	case ctrlC:
		cmd.interrupt()
		return cmd
	case killedLeader:
		s.Kill(leader)
	default:
		s.cutPower(leader)
	}
	s.pass(outage)
	s.Start(leader)
	return cmd
}
