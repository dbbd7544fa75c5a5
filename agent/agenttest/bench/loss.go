package main

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"
)

// replicas is the size of the Deployment in the node loss benchmarks.
const replicas = 6

// power measures the time from a power loss until a user sees all Pods ready on other nodes. It
// measures the loss of the follower with the most Pods and the loss of the leader. Each run uses a
// new lab, because a node that was recently lost gets fewer Pods for a while.
func power(ctx context.Context, b *bench) error {
	err := b.losses(ctx, figure{
		name: "node power loss: Pods ready on other nodes", unit: "s", goal: "p50 1 s, 3 s",
	}, func(l *lab, leader string) (string, error) { return l.fullest(leader) })
	if err != nil {
		return err
	}
	return b.losses(ctx, figure{
		name: "leader power loss: Pods ready on other nodes", unit: "s", goal: "3 s",
	}, func(_ *lab, leader string) (string, error) { return leader, nil })
}

func (b *bench) losses(ctx context.Context, f figure, pick func(l *lab, leader string) (string, error)) error {
	for range b.runs {
		err := b.withLab(ctx, 3, func(l *lab) error {
			if _, err := l.skein("run", "web", "--image", "skein/demo:v1", "--replicas", fmt.Sprint(replicas), "--port", "8080"); err != nil {
				return err
			}
			if err := l.awaitNodes(3); err != nil {
				return err
			}
			all, err := l.nodes()
			if err != nil {
				return err
			}
			victim, err := pick(l, all.leader)
			if err != nil {
				return err
			}
			took, err := l.lose(victim)
			f.values = append(f.values, seconds(took))
			return err
		})
		if err != nil {
			return err
		}
	}
	b.report(f)
	return nil
}

// fullest returns the node with the most Pods, other than except.
func (l *lab) fullest(except string) (string, error) {
	pods, err := l.ready()
	if err != nil {
		return "", err
	}
	count := map[string]int{}
	best := ""
	for _, p := range pods {
		count[p.node]++
		if p.node != except && (best == "" || count[p.node] > count[best]) {
			best = p.node
		}
	}
	if best == "" {
		return "", fmt.Errorf("no node other than %s has any Pods", except)
	}
	return best, nil
}

// lose powers off a node and returns how long it takes until all Pods are ready on other nodes.
func (l *lab) lose(victim string) (time.Duration, error) {
	survivor := "n1"
	if victim == survivor {
		survivor = "n2"
	}
	w, err := l.followPods(survivor)
	if err != nil {
		return 0, err
	}
	defer w.stop()
	if err := w.replicas("web", replicas); err != nil {
		return 0, err
	}
	start := time.Now()
	killed := make(chan error, 1)
	go func() { killed <- l.lab("kill", victim) }()
	err = w.await(30*time.Second, func(p pod) bool { return p.node != victim }, func(n int) bool { return n == replicas })
	took := time.Since(start)
	if kill := <-killed; kill != nil {
		return 0, kill
	}
	return took, err
}

// restore heals the network and starts a node.
func (l *lab) restore(victim string) error {
	if err := l.lab("heal"); err != nil {
		return err
	}
	return l.lab("start", victim)
}

// leaderLoss repeatedly powers off the leader during continuous writes, and checks that every
// acknowledged write survives.
func leaderLoss(ctx context.Context, b *bench) error {
	return b.withLab(ctx, 3, func(l *lab) error {
		if _, err := l.skein("run", "web", "--image", "skein/demo:v1", "--replicas", fmt.Sprint(replicas), "--port", "8080"); err != nil {
			return err
		}
		writes := figure{name: "leader loss: time to the next accepted write", unit: "s", goal: "p99 1.5 s"}
		var acked []string
		for range b.runs {
			if err := l.awaitNodes(3); err != nil {
				return err
			}
			all, err := l.nodes()
			if err != nil {
				return err
			}
			w := l.write(len(acked))
			start := time.Now()
			_, err = l.lose(all.leader)
			gap, names := w.end(start)
			if err != nil {
				return err
			}
			acked = append(acked, names...)
			writes.values = append(writes.values, seconds(gap))
			if err := l.restore(all.leader); err != nil {
				return err
			}
		}
		lost, err := l.missing(acked)
		if err != nil {
			return err
		}
		writes.baseline = fmt.Sprintf("%d of %d acknowledged writes lost", lost, len(acked))
		b.report(writes)
		return nil
	})
}

// A writer creates Namespaces continuously.
type writer struct {
	stop chan struct{}
	done sync.WaitGroup

	names []string    // acknowledged Namespaces
	times []time.Time // when each was acknowledged
}

func (l *lab) write(first int) *writer {
	w := &writer{stop: make(chan struct{})}
	w.done.Go(func() {
		for i := first; ; i++ {
			select {
			case <-w.stop:
				return
			default:
			}
			name := fmt.Sprintf("w-%06d", i)
			manifest := "apiVersion: v1\nkind: Namespace\nmetadata: {name: " + name + "}\n"
			if _, err := l.command(manifest, "skein", "apply", "-f", "-"); err == nil {
				w.names = append(w.names, name)
				w.times = append(w.times, time.Now())
			}
		}
	})
	return w
}

// end stops the writer. It returns the longest gap between successful writes after the given time,
// and the acknowledged names.
func (w *writer) end(after time.Time) (gap time.Duration, names []string) {
	time.Sleep(500 * time.Millisecond) // allow one more write, however fast the Pods recovered
	close(w.stop)
	w.done.Wait()
	last := after
	for _, t := range w.times {
		if t.After(after) {
			gap = max(gap, t.Sub(last))
			last = t
		}
	}
	return gap, w.names
}

// missing returns how many of the named Namespaces do not exist.
func (l *lab) missing(names []string) (int, error) {
	out, err := l.skein("get", "namespaces", "-o", "name")
	if err != nil {
		return 0, err
	}
	exists := map[string]bool{}
	for _, line := range strings.Fields(out) {
		exists[line[strings.LastIndex(line, "/")+1:]] = true
	}
	n := 0
	for _, name := range names {
		if !exists[name] {
			n++
		}
	}
	return n, nil
}

// busy runs four spinning threads next to ten idle nodes and counts the rescheduled Pods. There
// should be none.
func busy(ctx context.Context, b *bench) error {
	return b.withLab(ctx, 10, func(l *lab) error {
		if _, err := l.skein("run", "web", "--image", "skein/demo:v1", "--replicas", "20", "--port", "8080", "--timeout", "2m"); err != nil {
			return err
		}
		if err := l.awaitNodes(10); err != nil {
			return err
		}
		before, err := l.ready()
		if err != nil {
			return err
		}
		spin(ctx, 4, time.Minute)
		after, err := l.ready()
		if err != nil {
			return err
		}
		same := map[pod]bool{}
		for _, p := range before {
			same[p] = true
		}
		for _, p := range after {
			delete(same, p)
		}
		b.report(figure{
			name: "Pods rescheduled: 10 nodes, 4 busy threads for 60 s", unit: "Pods", goal: "0",
			values: []float64{float64(len(same))},
		})
		return nil
	})
}

// spin keeps n threads busy for d.
func spin(ctx context.Context, n int, d time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	var all sync.WaitGroup
	for range n {
		all.Go(func() {
			for x := uint64(1); ctx.Err() == nil; {
				for range 1 << 20 {
					x ^= x << 13
				}
			}
		})
	}
	all.Wait()
}
