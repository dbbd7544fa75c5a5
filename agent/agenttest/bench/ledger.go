package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skein-dev/skein/agent/lab/place"
)

// A ledger records every payment that a database has acknowledged.
type ledger struct {
	lab   *lab
	db    *database
	off   string // the node that is currently powered off
	next  atomic.Int64
	acked map[int64]time.Time // acknowledgment times of the payments that must exist
}

// A payment is an acknowledged transaction.
type payment struct {
	n       int64
	server  string
	ackedAt time.Time
}

// An outcome describes the effect of a disruption on the payments.
type outcome struct {
	lost         []time.Time // acknowledgment times of lost payments, sorted
	pause        time.Duration
	inconsistent int // wrong totals, plus payments accepted by a superseded server
}

const (
	payers          = 4
	paymentTimeout  = time.Second // after a timeout, reconnect to find the database's new node
	rewriteInterval = 400 * time.Millisecond
)

// during sends payments while do disrupts the database's node, and then checks that all
// acknowledged payments exist.
func (k *ledger) during(do func(node string) error) (*outcome, error) {
	node, err := k.lab.owner()
	if err != nil {
		return nil, err
	}
	p := k.pay(otherNode(node, k.off))
	defer p.end()
	awaitMore := func(after int) error {
		return k.lab.until("wait for payments", 2*time.Minute, func() (bool, error) {
			time.Sleep(10 * time.Millisecond)
			return p.count() > after+50, nil
		})
	}
	if err := awaitMore(0); err != nil {
		return nil, err
	}
	start := time.Now()
	if err := do(node); err != nil {
		return nil, err
	}
	if err := awaitMore(p.count()); err != nil {
		return nil, err
	}
	p.end()
	out := &outcome{pause: p.pause(start), inconsistent: p.splitBrain()}
	for _, entry := range p.list {
		k.acked[entry.n] = entry.ackedAt
	}
	if out.lost, err = k.missing(); err != nil {
		return nil, err
	}
	sum, err := k.query(k.db.sum)
	if err != nil {
		return nil, err
	}
	if sum != "0" {
		out.inconsistent++
	}
	return out, nil
}

// missing returns the acknowledgment times of the payments that the database has lost, and removes
// those payments from the ledger.
func (k *ledger) missing() (lost []time.Time, err error) {
	all, err := k.query(k.db.payments)
	if err != nil {
		return nil, err
	}
	exists := map[int64]bool{}
	for line := range strings.Lines(all) {
		n, err := strconv.ParseInt(strings.TrimSpace(line), 10, 64)
		if err != nil {
			return nil, fmt.Errorf("list the payments of %s: %w", k.db.name, err)
		}
		exists[n] = true
	}
	for n, ackedAt := range k.acked {
		if !exists[n] {
			lost = append(lost, ackedAt)
			delete(k.acked, n)
		}
	}
	slices.SortFunc(lost, time.Time.Compare)
	return lost, nil
}

// command returns the command for the database's client.
func (k *ledger) command(ctx context.Context) *exec.Cmd {
	cmd := exec.CommandContext(ctx, k.db.client[0], k.db.client[1:]...)
	cmd.Env = append(os.Environ(), "PGCONNECT_TIMEOUT=2")
	return cmd
}

// query runs statements and returns the database's output.
func (k *ledger) query(text string) (string, error) {
	node, err := k.lab.owner()
	if err != nil {
		return "", err
	}
	cmd := k.command(k.lab.ctx)
	var out, errs strings.Builder
	cmd.Stdin = strings.NewReader(text + "\n")
	cmd.Stdout = &out
	cmd.Stderr = &errs
	if err = place.Node(labName, otherNode(node, k.off)).Do(cmd.Start); err == nil {
		err = cmd.Wait()
	}
	if err == nil && errs.Len() > 0 {
		err = errors.New("output on stderr")
	}
	if err != nil {
		return "", fmt.Errorf("query %s: %w: %s", k.db.name, err, errs.String())
	}
	return strings.TrimSpace(out.String()), nil
}

// copyWhileRewriting replicates the volume while the database repeatedly rewrites its files. It
// returns how long the database was frozen, in milliseconds.
func (k *ledger) copyWhileRewriting() (float64, error) {
	node, err := k.lab.owner()
	if err != nil {
		return 0, err
	}
	ctx, stop := context.WithCancel(k.lab.ctx)
	var done sync.WaitGroup
	done.Go(func() {
		for ctx.Err() == nil {
			if d, err := k.connect(ctx, otherNode(node, k.off)); err == nil {
				for err == nil && ctx.Err() == nil {
					_, err = d.ask(k.db.rewrite, time.Minute)
					time.Sleep(rewriteInterval)
				}
				d.end()
			}
		}
	})
	defer done.Wait()
	defer stop()
	return k.lab.copyVolume()
}

// payments is a running payment workload.
type payments struct {
	cancel context.CancelFunc
	done   sync.WaitGroup

	mu   sync.Mutex
	list []payment
}

// pay starts sending payments from a node.
func (k *ledger) pay(from string) *payments {
	ctx, cancel := context.WithCancel(k.lab.ctx)
	p := &payments{cancel: cancel}
	for range payers {
		p.done.Go(func() {
			for ctx.Err() == nil {
				_ = k.payOnce(ctx, p, from) // reconnect on error
				time.Sleep(50 * time.Millisecond)
			}
		})
	}
	return p
}

// payOnce sends payments over one connection until it fails.
func (k *ledger) payOnce(ctx context.Context, p *payments, from string) error {
	d, err := k.connect(ctx, from)
	if err != nil {
		return err
	}
	defer d.end()
	server, err := d.ask(k.db.server, paymentTimeout)
	if err != nil {
		return err
	}
	for ctx.Err() == nil {
		n := k.next.Add(1)
		payer := rand.IntN(accounts)
		reply, err := d.ask(k.db.payment(n, payer, (payer+1+rand.IntN(accounts-1))%accounts, 1+rand.IntN(100)), paymentTimeout)
		if err != nil || reply != strconv.FormatInt(n, 10) {
			return errors.Join(err, fmt.Errorf("unexpected reply %q", reply))
		}
		p.mu.Lock()
		p.list = append(p.list, payment{n, server, time.Now()})
		p.mu.Unlock()
	}
	return nil
}

func (p *payments) end() {
	p.cancel()
	p.done.Wait()
}

func (p *payments) count() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.list)
}

// pause returns the longest gap between payments after the given time.
func (p *payments) pause(since time.Time) (longest time.Duration) {
	for i := 1; i < len(p.list); i++ {
		if p.list[i].ackedAt.After(since) {
			longest = max(longest, p.list[i].ackedAt.Sub(p.list[i-1].ackedAt))
		}
	}
	return longest
}

// splitBrain returns the number of payments that a server accepted after another server had taken
// over.
func (p *payments) splitBrain() (n int) {
	superseded := map[string]bool{}
	for i, entry := range p.list {
		if i > 0 && p.list[i-1].server != entry.server {
			superseded[p.list[i-1].server] = true
		}
		if superseded[entry.server] {
			n++
		}
	}
	return n
}

// A session talks to a program that replies to each line with one line.
type session struct {
	cancel context.CancelFunc
	cmd    *exec.Cmd
	in     io.Writer
	lines  chan string // closed when the program exits
}

func (k *ledger) connect(ctx context.Context, from string) (*session, error) {
	ctx, cancel := context.WithCancel(ctx)
	d := &session{cancel: cancel, cmd: k.command(ctx), lines: make(chan string)}
	in, err := d.cmd.StdinPipe()
	if err != nil {
		cancel()
		return nil, err
	}
	out, err := d.cmd.StdoutPipe()
	if err == nil {
		err = place.Node(labName, from).Do(d.cmd.Start)
	}
	if err != nil {
		cancel()
		return nil, err
	}
	d.in = in
	go func() {
		defer close(d.lines)
		for all := bufio.NewScanner(out); all.Scan(); {
			select {
			case d.lines <- all.Text():
			case <-ctx.Done():
			}
		}
	}()
	return d, nil
}

var errNoReply = errors.New("no reply")

func (d *session) ask(line string, timeout time.Duration) (string, error) {
	if _, err := io.WriteString(d.in, line+"\n"); err != nil {
		return "", err
	}
	select {
	case reply, ok := <-d.lines:
		if !ok {
			return "", errNoReply
		}
		return reply, nil
	case <-time.After(timeout):
		return "", errNoReply
	}
}

// end kills the program and discards its remaining output.
func (d *session) end() {
	d.cancel()
	for range d.lines {
	}
	_ = d.cmd.Wait()
}
