package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/google/nftables"
	"github.com/vishvananda/netns"

	"github.com/skein-dev/skein/agent/lab/place"
)

// rate is the default number of requests per second.
const rate = 1000

// A load sends requests to a Service at a fixed rate, each on a new connection.
type load struct {
	cancel context.CancelFunc
	done   chan struct{}

	mu      sync.Mutex
	total   int
	failed  []time.Time // start times of the failed requests
	reasons map[string]int
}

func (l *lab) load(from place.Place, url string, rate int) *load {
	ctx, cancel := context.WithCancel(l.ctx)
	ld := &load{cancel: cancel, done: make(chan struct{}), reasons: map[string]int{}}
	client := from.Client(false)
	go func() {
		defer close(ld.done)
		var calls sync.WaitGroup
		defer calls.Wait()
		tick := time.NewTicker(time.Second / time.Duration(rate))
		defer tick.Stop()
		for range 300 * rate { // five minutes at most
			select {
			case <-ctx.Done():
				return
			case <-tick.C:
			}
			calls.Go(func() {
				start := time.Now()
				err := get(client, url)
				ld.mu.Lock()
				defer ld.mu.Unlock()
				ld.total++
				if err != nil {
					ld.failed = append(ld.failed, start)
					ld.reasons[reason(err)]++
				}
			})
		}
	}()
	return ld
}

// reason returns the innermost error's text, which omits the addresses.
func reason(err error) string {
	for {
		inner := errors.Unwrap(err)
		if inner == nil {
			return err.Error()
		}
		err = inner
	}
}

func get(client *http.Client, url string) error {
	res, err := client.Get(url)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, res.Body)
	_ = res.Body.Close()
	if err == nil && res.StatusCode != http.StatusOK {
		err = fmt.Errorf("status %d", res.StatusCode)
	}
	return err
}

func (ld *load) end() {
	ld.cancel()
	<-ld.done
}

// count returns the number of requests so far.
func (ld *load) count() int {
	ld.mu.Lock()
	defer ld.mu.Unlock()
	return ld.total
}

// steady deletes, scales, drains and restarts Pods until it has sent them 100,000 requests, and
// counts the failed requests.
func steady(ctx context.Context, b *bench) error {
	return b.withLab(ctx, 3, func(l *lab) error {
		if err := l.awaitNodes(3); err != nil {
			return err
		}
		if err := l.apply(fmt.Sprintf(shopManifest, "web", 6, "10.96.77.1")); err != nil {
			return err
		}
		ld := l.load(place.Node(labName, "n1"), "http://10.96.77.1/healthz", rate)
		defer ld.end()
		rounds := 0
		for ; ld.count() < 100_000; rounds++ {
			pods, err := l.ready()
			if err != nil {
				return err
			}
			for _, args := range [][]string{
				{"delete", "pod/" + pods[rounds%len(pods)].name},
				{"scale", "deploy/web", "--replicas", "3"},
				{"scale", "deploy/web", "--replicas", "6"},
				{"node", "drain", "n3"},
				{"node", "uncordon", "n3"},
				{"restart", "deploy/web"},
			} {
				if _, err := l.skein(args...); err != nil {
					return err
				}
			}
		}
		ld.end()
		f := ld.lost("failed requests during deletes, scaling and drains")
		f.baseline = strings.TrimSpace(fmt.Sprintf("%d rounds of six commands %s", rounds, f.baseline))
		b.report(f)
		return nil
	})
}

// lost returns a figure with the requests that have failed since the last call to lost.
func (ld *load) lost(name string) figure {
	ld.mu.Lock()
	defer ld.mu.Unlock()
	f := figure{name: name, unit: "of " + fmt.Sprint(ld.total), goal: "0", values: []float64{float64(len(ld.failed))}}
	if len(ld.failed) > 0 {
		f.baseline = fmt.Sprint(ld.reasons)
	}
	ld.total = 0
	ld.failed = nil
	ld.reasons = map[string]int{}
	return f
}

// cut powers off a node under load and measures when the last failed request started.
func cut(ctx context.Context, b *bench) error {
	f := figure{name: "power loss at 1,000 requests/s: time to the last failure", unit: "s", goal: "0.7 s"}
	n := figure{name: "  failed requests", unit: "requests"}
	total := 0
	for range min(b.runs, 10) {
		err := b.withLab(ctx, 3, func(l *lab) error {
			if err := l.awaitNodes(3); err != nil {
				return err
			}
			if err := l.apply(fmt.Sprintf(shopManifest, "web", 6, "10.96.77.1")); err != nil {
				return err
			}
			all, err := l.nodes()
			if err != nil {
				return err
			}
			victim := "n3"
			from := "n1"
			if all.leader == victim {
				victim = "n2"
			}
			ld := l.load(place.Node(labName, from), "http://10.96.77.1/healthz", rate)
			defer ld.end()
			if err := l.until("wait for load", 10*time.Second, func() (bool, error) { return ld.count() > rate, nil }); err != nil {
				return err
			}
			start := time.Now()
			if err := l.lab("kill", victim); err != nil {
				return err
			}
			time.Sleep(5 * time.Second)
			ld.end()
			last := 0.0
			for _, at := range ld.failed {
				last = max(last, seconds(at.Sub(start)))
			}
			f.values = append(f.values, last)
			n.values = append(n.values, float64(len(ld.failed)))
			total += ld.total
			return nil
		})
		if err != nil {
			return err
		}
	}
	n.baseline = fmt.Sprintf("of %d in total", total)
	b.report(f)
	b.report(n)
	return nil
}

// propagation measures the time from a Pod's status update until the Pod is in every node's Service
// table.
func propagation(ctx context.Context, b *bench) error {
	return b.withLab(ctx, 3, func(l *lab) error {
		if err := l.awaitNodes(3); err != nil {
			return err
		}
		if err := l.apply(fmt.Sprintf(shopManifest, "web", 1, "10.96.77.1")); err != nil {
			return err
		}
		f := figure{name: "Pod status update to every node's Service table", unit: "ms", goal: "p99 50 ms"}
		for range max(b.runs, 40) {
			took, err := l.propagationDelays()
			if err != nil {
				return err
			}
			f.values = append(f.values, took...)
			if _, err := l.skein("scale", "deploy/web", "--replicas", "1"); err != nil {
				return err
			}
		}
		b.report(f)
		return nil
	})
}

// propagationDelays adds a Pod. For each node, it returns the time from when a watch shows the Pod
// ready until the node's table routes to the Pod.
func (l *lab) propagationDelays() ([]float64, error) {
	ctx, cancel := context.WithTimeout(l.ctx, 30*time.Second)
	defer cancel()
	var mu sync.Mutex
	at := map[string]time.Time{}
	var group sync.WaitGroup
	var failed error
	fail := func(err error) {
		mu.Lock()
		defer mu.Unlock()
		failed = errors.Join(failed, err)
		cancel()
	}
	for _, node := range []string{"n1", "n2", "n3"} {
		table, err := openEndpoints(place.Node(labName, node))
		if err != nil {
			return nil, err
		}
		first, err := table.count()
		if err != nil {
			return nil, err
		}
		group.Go(func() {
			defer table.close()
			for ctx.Err() == nil {
				n, err := table.count()
				if err != nil {
					fail(err)
					return
				}
				if n > first {
					mu.Lock()
					at[node] = time.Now()
					mu.Unlock()
					return
				}
				time.Sleep(500 * time.Microsecond)
			}
		})
	}
	lines, stop, err := l.watch(ctx)
	if err != nil {
		return nil, err
	}
	defer stop()
	old, _, _ := strings.Cut(<-lines, " ") // the existing Pod
	if _, err := l.skein("scale", "deploy/web", "--replicas", "2"); err != nil {
		return nil, err
	}
	var readyAt time.Time
	for line := range lines {
		if f := strings.Fields(line); len(f) > 2 && f[0] != old && f[1] == "1/1" {
			readyAt = time.Now()
			break
		}
	}
	group.Wait()
	if failed != nil || readyAt.IsZero() || len(at) < 3 {
		return nil, errors.Join(errTimeout, failed)
	}
	var out []float64
	for _, t := range at {
		out = append(out, max(0, millis(t.Sub(readyAt))))
	}
	return out, nil
}

// watch streams one line for each change to a Pod.
func (l *lab) watch(ctx context.Context) (lines <-chan string, stop func(), err error) {
	cmd := exec.CommandContext(ctx, filepath.Join(l.b.bin, "skein"), "get", "pods", "-w", "--no-headers")
	cmd.Env = l.env
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return nil, nil, err
	}
	c := make(chan string, 1000)
	go func() {
		defer close(c)
		for r := bufio.NewScanner(out); r.Scan(); {
			c <- r.Text()
		}
	}()
	return c, func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	}, nil
}

// endpoints reads the nftables map of Service endpoints on a node.
type endpoints struct {
	ns   netns.NsHandle
	conn *nftables.Conn
	set  *nftables.Set
}

func openEndpoints(p place.Place) (*endpoints, error) {
	ns, err := netns.GetFromPath(p.Path)
	if err != nil {
		return nil, err
	}
	e := &endpoints{ns: ns}
	if e.conn, err = nftables.New(nftables.WithNetNSFd(int(ns)), nftables.AsLasting()); err != nil {
		return nil, err
	}
	e.set, err = e.conn.GetSetByName(&nftables.Table{Name: "skein", Family: nftables.TableFamilyIPv4}, "eps")
	return e, err
}

func (e *endpoints) count() (int, error) {
	list, err := e.conn.GetSetElements(e.set)
	return len(list), err
}

func (e *endpoints) close() {
	_ = e.conn.CloseLasting()
	_ = e.ns.Close()
}

// names partitions one of three nodes, changes the endpoints of a headless Service, and heals the
// partition. It measures the time until DNS is correct on all nodes.
func names(ctx context.Context, b *bench) error {
	return b.withLab(ctx, 3, func(l *lab) error {
		if err := l.awaitNodes(3); err != nil {
			return err
		}
		manifest := strings.Replace(fmt.Sprintf(shopManifest, "web", 4, "None"), "port: 80,", "port: 8080,", 1)
		if err := l.apply(manifest); err != nil {
			return err
		}
		f := figure{name: "partition heals: DNS correct on every node", unit: "s", goal: "2 s"}
		lostRuns := 0
		for i := range b.runs {
			if err := l.awaitNodes(3); err != nil {
				return err
			}
			all, err := l.nodes()
			if err != nil {
				return err
			}
			isolated := "n3"
			if all.leader == isolated {
				isolated = "n2"
			}
			others := strings.Join(slices.DeleteFunc([]string{"n1", "n2", "n3"}, func(n string) bool { return n == isolated }), ",")
			if err := l.lab("partition", isolated, others); err != nil {
				return err
			}
			err = l.until("wait for the node to be lost", 5*time.Second, func() (bool, error) {
				now, err := l.nodes()
				return now.ready == 2, err
			})
			if err == nil {
				lostRuns++
			} else if !errors.Is(err, errTimeout) { // a node that was lost before takes longer to be declared lost
				return err
			}
			if _, err := l.skein("scale", "deploy/web", "--replicas", fmt.Sprint(4+i%3)); err != nil {
				return err
			}
			if err := l.lab("heal"); err != nil {
				return err
			}
			start := time.Now()
			if err := l.until("wait for DNS", 30*time.Second, l.dnsCorrect); err != nil {
				return err
			}
			f.values = append(f.values, seconds(time.Since(start)))
		}
		f.baseline = fmt.Sprintf("the node was declared lost in %d runs", lostRuns)
		b.report(f)
		return nil
	})
}

// dnsCorrect reports whether all nodes resolve the Service to exactly the ready Pods.
func (l *lab) dnsCorrect() (bool, error) {
	pods, err := l.ready()
	if err != nil {
		return false, err
	}
	running, err := l.appPods("web")
	if err != nil {
		return false, err
	}
	var want []string
	for _, p := range running {
		if slices.Contains(pods, pod{p.name, p.node}) {
			want = append(want, p.addr)
		}
	}
	slices.Sort(want)
	for _, node := range []string{"n1", "n2", "n3"} {
		ctx, cancel := context.WithTimeout(l.ctx, time.Second)
		got, err := place.Node(labName, node).Resolver().LookupHost(ctx, "web.default.svc.cluster.local")
		cancel()
		var dnsErr *net.DNSError
		if err != nil && !errors.As(err, &dnsErr) {
			return false, err
		}
		slices.Sort(got)
		if !slices.Equal(got, want) {
			return false, fmt.Errorf("%s resolves to %v, want %v", node, got, want)
		}
	}
	return true, nil
}
