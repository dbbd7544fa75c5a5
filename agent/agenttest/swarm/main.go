// Command swarm simulates a thousand nodes to put load on the leader of a real cluster in
// benchmarks. Each simulated agent has its own address and uses the real protocols to join, gossip,
// send heartbeats, monitor peers, follow the leader and report status. The agents only pretend to
// run their Pods. To test complete agents, with a runtime and a Raft log, use the lab or package
// agenttest.
//
// The command needs a network namespace that can reach the cluster and in which every address of
// -base is local ("ip route add local 10.214.0.0/16 dev lo"). It prints a JSON line whenever its
// progress changes, until it is killed. SIGUSR1 stops further joins.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"os/signal"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/skein-dev/skein/agent/cluster/gossip"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	if err := run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "swarm:", err)
		stop()
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	join := flag.String("join", "", "comma-separated addresses (ip:port) of the cluster's nodes")
	token := flag.String("token", "", "join token")
	nodes := flag.Int("nodes", 1000, "number of simulated nodes, 1 to 60000")
	base := flag.String("base", "10.214.0.0", "base address; the first node uses this address plus 2")
	flag.Parse()
	first, err := netip.ParseAddr(*base)
	if err != nil {
		return fmt.Errorf("base address: %w", err)
	}
	if *nodes < 1 || *nodes > 60_000 {
		return fmt.Errorf("invalid number of nodes %d: must be 1 to 60000", *nodes)
	}
	s := &swarm{
		seeds: strings.Split(*join, ","), token: *token, known: map[string]netip.AddrPort{}, ringMembers: map[string]*gossip.Gossip{},
		log: slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn})),
	}
	return s.run(ctx, first.Next(), *nodes)
}

// A swarm holds the state that its machines share. All machines have the same view of the cluster,
// so the view is stored once.
type swarm struct {
	seeds []string
	token string
	log   *slog.Logger

	mu          sync.Mutex
	known       map[string]netip.AddrPort // addresses of the cluster's nodes
	ringMembers map[string]*gossip.Gossip // machines on the ring
	count       counts
	// ringChanged is set when the ring must be rebuilt.
	ringChanged bool
	ring        atomic.Pointer[gossip.Ring]
}

// counts is the swarm's progress.
type counts struct {
	Joined    int `json:"joined"`    // admitted by the cluster
	Following int `json:"following"` // received the initial snapshot
	Reported  int `json:"reported"`  // reported their node status
	Pods      int `json:"pods"`      // assigned to these machines
	Running   int `json:"running"`   // Pods reported as running
}

func (s *swarm) add(change func(*counts)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change(&s.count)
}

// maxConcurrentJoins is the number of machines that join at the same time, as if a script started
// them.
const maxConcurrentJoins = 32

func (s *swarm) run(ctx context.Context, addr netip.Addr, n int) error {
	var machines sync.WaitGroup
	defer machines.Wait()
	s.ring.Store(gossip.NewRing(nil, nil))
	machines.Go(func() { s.printProgress(ctx) })
	machines.Go(func() { s.runRing(ctx) })
	joining, stopJoining := signal.NotifyContext(ctx, syscall.SIGUSR1)
	defer stopJoining()
	slots := make(chan struct{}, maxConcurrentJoins)
	for i := range n {
		addr = addr.Next()
		m := &machine{swarm: s, name: fmt.Sprintf("sim-%04d", i), addr: netip.AddrPortFrom(addr, port), ordinal: i, assigned: newPods()}
		select {
		case slots <- struct{}{}:
		case <-joining.Done():
			<-ctx.Done()
			return nil
		}
		machines.Go(func() {
			err := m.join(joining)
			<-slots
			if err != nil && joining.Err() != nil {
				return
			}
			if err == nil {
				err = m.run(ctx)
			}
			if err != nil && ctx.Err() == nil {
				s.log.Error("simulated node failed", "node", m.name, "err", err)
			}
		})
	}
	<-ctx.Done()
	return nil
}

// printProgress prints the counts whenever they change.
func (s *swarm) printProgress(ctx context.Context) {
	out := json.NewEncoder(os.Stdout)
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	var last counts
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		s.mu.Lock()
		now := s.count
		s.mu.Unlock()
		if now != last {
			last = now
			_ = out.Encode(now) // fails only if the reader has exited
		}
	}
}

func (s *swarm) knows(name string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, ok := s.known[name]
	return ok
}

func (s *swarm) lookup(name string) (netip.AddrPort, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	addr, ok := s.known[name]
	return addr, ok
}

func (s *swarm) addNode(name string, addr netip.AddrPort) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.known[name] = addr
}
