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

// rate is how many requests a second clients make here, if nothing else is said.
const rate = 1000

// A load asks a Service again and again, with a new connection each time.
type load struct {
	cancel context.CancelFunc
	done   chan struct{}

	mu     sync.Mutex
	asked  int
	failed []time.Time // when those began
	why    map[string]int
}

func (l *lab) load(from place.Place, url string, rate int) *load {
	ctx, cancel := context.WithCancel(l.ctx)
	ld := &load{cancel: cancel, done: make(chan struct{}), why: map[string]int{}}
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
				began := time.Now()
				err := get(client, url)
				ld.mu.Lock()
				defer ld.mu.Unlock()
				if ld.asked++; err != nil {
					ld.failed = append(ld.failed, began)
					ld.why[reason(err)]++
				}
			})
		}
	}()
	return ld
}

// reason is what an error says without the addresses that it names.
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

// count is how many requests were made so far.
func (ld *load) count() int {
	ld.mu.Lock()
	defer ld.mu.Unlock()
	return ld.asked
}

// steady deletes, scales, drains and restarts under load until 100,000 requests were
// made, and counts those that failed.
func steady(ctx context.Context, b *bench) error {
	return b.with(ctx, 3, func(l *lab) error {
		if err := l.whole(3); err != nil {
			return err
		}
		if err := l.apply(fmt.Sprintf(shopManifest, "web", 6, "10.96.77.1")); err != nil {
			return err
		}
		ld := l.load(place.Machine(labName, "n1"), "http://10.96.77.1/healthz", rate)
		defer ld.end()
		turns := 0
		for ; ld.count() < 100_000; turns++ {
			pods, err := l.ready()
			if err != nil {
				return err
			}
			for _, args := range [][]string{
				{"delete", "pod/" + pods[turns%len(pods)].name},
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
		f := ld.lost("requests that failed while Pods are deleted, scaled, drained")
		f.beside = strings.TrimSpace(fmt.Sprintf("%d rounds of six commands %s", turns, f.beside))
		b.tell(f)
		return nil
	})
}

// lost is the figure of the requests that failed since it was last asked for.
func (ld *load) lost(name string) figure {
	ld.mu.Lock()
	defer ld.mu.Unlock()
	f := figure{name: name, unit: "of " + fmt.Sprint(ld.asked), goal: "0", values: []float64{float64(len(ld.failed))}}
	if len(ld.failed) > 0 {
		f.beside = fmt.Sprint(ld.why)
	}
	ld.asked, ld.failed, ld.why = 0, nil, map[string]int{}
	return f
}

// cut cuts the power of a machine under load, and times when the last request began
// that failed.
func cut(ctx context.Context, b *bench) error {
	f := figure{name: "power loss at 1,000 requests/s: the last that fails begins", unit: "s", goal: "0.7 s"}
	n := figure{name: "the same: requests that fail", unit: "requests"}
	asked := 0
	for range min(b.runs, 10) {
		err := b.with(ctx, 3, func(l *lab) error {
			if err := l.whole(3); err != nil {
				return err
			}
			if err := l.apply(fmt.Sprintf(shopManifest, "web", 6, "10.96.77.1")); err != nil {
				return err
			}
			all, err := l.nodes()
			if err != nil {
				return err
			}
			victim, from := "n3", "n1"
			if all.leader == victim {
				victim = "n2"
			}
			ld := l.load(place.Machine(labName, from), "http://10.96.77.1/healthz", rate)
			defer ld.end()
			if err := l.until("wait for load", 10*time.Second, func() (bool, error) { return ld.count() > rate, nil }); err != nil {
				return err
			}
			began := time.Now()
			if err := l.lab("kill", victim); err != nil {
				return err
			}
			time.Sleep(5 * time.Second)
			ld.end()
			last := 0.0
			for _, at := range ld.failed {
				last = max(last, seconds(at.Sub(began)))
			}
			f.values, n.values = append(f.values, last), append(n.values, float64(len(ld.failed)))
			asked += ld.asked
			return nil
		})
		if err != nil {
			return err
		}
	}
	n.beside = fmt.Sprintf("of %d in all", asked)
	b.tell(f)
	b.tell(n)
	return nil
}

// force measures how long after the status of a Pod every machine's table has it.
func force(ctx context.Context, b *bench) error {
	return b.with(ctx, 3, func(l *lab) error {
		if err := l.whole(3); err != nil {
			return err
		}
		if err := l.apply(fmt.Sprintf(shopManifest, "web", 1, "10.96.77.1")); err != nil {
			return err
		}
		f := figure{name: "a Pod's status is known: it is in every machine's table", unit: "ms", goal: "p99 50 ms"}
		for range max(b.runs, 40) {
			took, err := l.inForce()
			if err != nil {
				return err
			}
			f.values = append(f.values, took...)
			if _, err := l.skein("scale", "deploy/web", "--replicas", "1"); err != nil {
				return err
			}
		}
		b.tell(f)
		return nil
	})
}

// inForce adds a Pod, and times from when a watch of Pods at the leader says that it
// is ready until each machine's table leads to it.
func (l *lab) inForce() ([]float64, error) {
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
		table, err := openEndpoints(place.Machine(labName, node))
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
	old, _, _ := strings.Cut(<-lines, " ") // the one that is there
	if _, err := l.skein("scale", "deploy/web", "--replicas", "2"); err != nil {
		return nil, err
	}
	var known time.Time
	for line := range lines {
		if f := strings.Fields(line); len(f) > 2 && f[0] != old && f[1] == "1/1" {
			known = time.Now()
			break
		}
	}
	group.Wait()
	if failed != nil || known.IsZero() || len(at) < 3 {
		return nil, errors.Join(errLate, failed)
	}
	var out []float64
	for _, t := range at {
		out = append(out, max(0, millis(t.Sub(known))))
	}
	return out, nil
}

// watch follows the Pods, a line each time one is another.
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

// endpoints is the map of a machine's table that has who is behind Services.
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

// names partitions one of three machines from the others, changes who is behind a
// headless Service meanwhile, heals it, and times until all machines name the same.
func names(ctx context.Context, b *bench) error {
	return b.with(ctx, 3, func(l *lab) error {
		if err := l.whole(3); err != nil {
			return err
		}
		manifest := strings.Replace(fmt.Sprintf(shopManifest, "web", 4, "None"), "port: 80,", "port: 8080,", 1)
		if err := l.apply(manifest); err != nil {
			return err
		}
		f := figure{name: "a partition heals: every machine has every name right", unit: "s", goal: "2 s"}
		verdicts := 0
		for i := range b.runs {
			if err := l.whole(3); err != nil {
				return err
			}
			all, err := l.nodes()
			if err != nil {
				return err
			}
			away := "n3"
			if all.leader == away {
				away = "n2"
			}
			rest := strings.Join(slices.DeleteFunc([]string{"n1", "n2", "n3"}, func(n string) bool { return n == away }), ",")
			if err := l.lab("partition", away, rest); err != nil {
				return err
			}
			err = l.until("wait for the verdict", 5*time.Second, func() (bool, error) {
				now, err := l.nodes()
				return now.ready == 2, err
			})
			if err == nil {
				verdicts++
			} else if !errors.Is(err, errLate) { // one that was away before is given more time
				return err
			}
			if _, err := l.skein("scale", "deploy/web", "--replicas", fmt.Sprint(4+i%3)); err != nil {
				return err
			}
			if err := l.lab("heal"); err != nil {
				return err
			}
			began := time.Now()
			if err := l.until("wait for names", 30*time.Second, l.named); err != nil {
				return err
			}
			f.values = append(f.values, seconds(time.Since(began)))
		}
		f.beside = fmt.Sprintf("in %d of them the machine was held lost meanwhile", verdicts)
		b.tell(f)
		return nil
	})
}

// named tells whether all machines name just the ready Pods.
func (l *lab) named() (bool, error) {
	pods, err := l.ready()
	if err != nil {
		return false, err
	}
	running, err := l.podsOf("web")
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
		got, err := place.Machine(labName, node).Resolver().LookupHost(ctx, "web.default.svc.cluster.local")
		cancel()
		var none *net.DNSError
		if err != nil && !errors.As(err, &none) {
			return false, err
		}
		slices.Sort(got)
		if !slices.Equal(got, want) {
			return false, fmt.Errorf("%s names %v, and %v are ready", node, got, want)
		}
	}
	return true, nil
}
