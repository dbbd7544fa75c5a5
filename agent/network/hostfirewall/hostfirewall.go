// Package hostfirewall keeps the cluster's traffic flowing through a node's firewall, and the owner's rules
// in force for the visitors of published ports. It reports the ports for which that is not the case.
package hostfirewall

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/packetfilter"
	"github.com/skein-dev/skein/internal/project/composenet"
	"github.com/skein-dev/skein/internal/signals/notify"
	"github.com/skein-dev/skein/runtime/firewall"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

// Config configures a Keeper.
type Config struct {
	Node string
	Pods netip.Prefix
	// Manage makes the Keeper maintain firewall.Chains. Otherwise it only reads iptables.
	Manage bool
	// LocalAPI is the port for firewall.RestrictAPI, or 0.
	LocalAPI uint16
	Store    *state.Store
	// Synced is closed once Store reflects the cluster. Until then, File provides the restricted ports.
	Synced <-chan struct{}
	File   string
	// ProtectionChanged is called while the Keeper runs, after the results of Protects have changed. It may be nil.
	ProtectionChanged func()
	Now               func() time.Time
	Logger            *slog.Logger
}

// A Keeper maintains skein's rules in the firewall of the agent's network namespace.
type Keeper struct {
	cfg     Config
	changed notify.Signal

	// Only the goroutine that syncs uses these fields.
	restricted []publishedPort
	published  []publishedPort // empty unless bypassed
	bypassed   bool            // the firewall has rules that let all visitors pass
	failures   int             // of consecutive syncs
	reported   problem

	mu        sync.Mutex
	condition *corev1.NodeCondition // nil if there is no problem
	protected []publishedPort       // those of restricted for which the owner's rules are loaded
}

// New returns a Keeper whose rules are in place, so that they precede the first Pod after a reboot.
func New(ctx context.Context, cfg Config) *Keeper {
	k := &Keeper{cfg: cfg, changed: notify.New()}
	k.loadRestricted()
	k.sync(ctx)
	return k
}

const (
	// settleDelay lets the changes of a firewall's reload accumulate.
	settleDelay = 50 * time.Millisecond
	retryDelay  = 5 * time.Second
	// maxRepairs is how many syncs in a row may change rules without a delay. Another program may insist
	// on being first in FORWARD too.
	maxRepairs = 30
	// maxFailures is how many syncs in a row must fail to be a problem. One fails if it races with another program.
	maxFailures = 5
	syncTimeout = 20 * time.Second
)

// Run repairs the rules after each change of the firewall, until ctx is done.
func (k *Keeper) Run(ctx context.Context) error {
	watcher, err := firewall.NewWatcher(loadbalancer.Name)
	if err != nil {
		return err
	}
	defer func() { _ = watcher.Close() }() // only read from

	due := notify.New()
	due.Notify() // the rules may have changed since New
	group, groupCtx := errgroup.WithContext(ctx)
	group.Go(func() error {
		for {
			if err := watcher.Wait(groupCtx); err != nil {
				return err
			}
			due.Notify()
		}
	})
	group.Go(func() error {
		k.repair(groupCtx, due)
		return nil
	})

	err = group.Wait()
	if ctx.Err() != nil {
		return nil // the error only reports the cancellation
	}
	return err
}

// repair syncs whenever due is signaled, or the relevant ports change.
func (k *Keeper) repair(ctx context.Context, due notify.Signal) {
	objects := k.cfg.Store.Changed(k.selectors()...)
	defer objects.Close()

	synced := k.cfg.Synced
	var retry <-chan time.Time
	repairs := 0
	for {
		select {
		case <-ctx.Done():
			return
		case <-due:
		case <-retry:
		case <-synced:
			synced = nil
		case <-objects.C():
			if !k.readPorts() {
				continue
			}
		}

		delay := settleDelay
		if repairs >= maxRepairs {
			delay = retryDelay
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(delay):
		}

		before := k.protected // only this goroutine writes it
		repaired := k.sync(ctx)
		if k.cfg.ProtectionChanged != nil && !slices.Equal(before, k.protected) {
			k.cfg.ProtectionChanged()
		}
		repairs++
		if !repaired {
			repairs = 0
		}
		retry = nil
		switch {
		case k.failures > 0:
			retry = time.After(min(time.Duration(k.failures)*4*settleDelay, retryDelay))
		case k.reported.reason == core.ReasonRestrictionMissing: // the rules may name an interface that is still down
			retry = time.After(retryDelay)
		}
	}
}

// sync updates the rules and the condition. It reports whether it has changed iptables.
func (k *Keeper) sync(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()

	var errAPI error
	if k.cfg.LocalAPI != 0 {
		errAPI = firewall.RestrictAPI(k.cfg.LocalAPI)
	}
	found, repaired, err := k.syncChains(ctx)
	err = errors.Join(errAPI, err)
	if errors.Is(ctx.Err(), context.Canceled) {
		return repaired
	}

	if err == nil {
		k.failures = 0
		k.report(found)
		return repaired
	}

	k.failures++
	k.cfg.Logger.Debug("cannot update the firewall", "err", err)
	if k.failures >= maxFailures {
		k.report(problem{core.ReasonFirewallUnmanageable, fmt.Sprintf("cannot maintain skein's rules: %v", err)})
	}
	return repaired
}

func (k *Keeper) syncChains(ctx context.Context) (found problem, repaired bool, _ error) {
	k.readPorts()
	dumps, err := k.readIPTables(ctx)
	if err != nil {
		return found, false, err
	}
	if bypassed := hasBypass(dumps, k.cfg.Pods); bypassed != k.bypassed {
		k.bypassed = bypassed
		k.readPorts()
	}

	h := host{pods: k.cfg.Pods, dumps: dumps}
	var errRead error
	if len(k.restricted) > 0 || len(k.published) > 0 {
		var errLinks error
		h.nftables, errRead = packetfilter.ReadNFTables(ctx)
		h.entrances, errLinks = packetfilter.Entrances(dumps)
		errRead = errors.Join(errRead, errLinks)
	}

	unprotected := h.unprotected(k.restricted)
	k.mu.Lock()
	k.protected = slices.DeleteFunc(slices.Clone(k.restricted), func(p publishedPort) bool { return slices.Contains(unprotected, p) })
	k.mu.Unlock()

	// The chains close other ports, so they are repaired even if this fails.
	_, direct := split(unprotected)
	errClose := firewall.CloseHostPorts(direct)
	if k.cfg.Manage {
		for i, desired := range h.withChains(unprotected) {
			updated, err := firewall.Update(ctx, dumps[i], desired)
			if err != nil {
				return found, repaired, errors.Join(errClose, err)
			}
			repaired = repaired || updated
		}
	}

	err = errors.Join(errRead, errClose)
	if len(unprotected) > 0 {
		return unprotectedProblem(unprotected, k.cfg.Manage && len(dumps) > 0), repaired, err
	}
	return bypassProblem(h.bypassing(k.published)), repaired, err
}

// readIPTables runs no program if there is nothing to maintain or to report.
func (k *Keeper) readIPTables(ctx context.Context) ([]packetfilter.Dump, error) {
	if k.cfg.Manage {
		return packetfilter.ReadIPTables(ctx, "iptables")
	}

	found, _ := firewall.Detect(loadbalancer.Name) // the self-test reports what is blocked
	if len(found.Forward) == 0 && len(k.restricted) == 0 {
		return nil, nil
	}
	dumps, err := packetfilter.ReadIPTables(ctx, "iptables")
	if err != nil {
		k.cfg.Logger.Debug("cannot read the firewall", "err", err)
	}
	return dumps, nil
}

func (k *Keeper) report(p problem) {
	if p == k.reported {
		return
	}
	k.reported = p

	var next *corev1.NodeCondition
	if p.reason != "" {
		next = &corev1.NodeCondition{
			Type: core.NodeFirewallApplies, Status: corev1.ConditionFalse, Reason: p.reason, Message: p.text,
			LastTransitionTime: metav1.NewTime(k.cfg.Now().Truncate(time.Second)),
		}
	}
	k.mu.Lock()
	k.condition = next
	k.mu.Unlock()
	if next != nil {
		k.cfg.Logger.Warn("the host firewall needs attention", "reason", p.reason, "detail", p.text)
	}
	k.changed.Notify()
}

// Protects reports whether the owner's rules for a restricted port are loaded. If the rules for IPv4 are
// missing, as on a rebuilt server, so are presumably those for IPv6.
func (k *Keeper) Protects(port composenet.Port) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.ContainsFunc(k.protected, func(p publishedPort) bool { return p.composePort() == port })
}

// AddTo adds the Keeper's settings and its problem to the node's status.
func (k *Keeper) AddTo(status *corev1.NodeStatus) {
	status.Addresses = append(status.Addresses, corev1.NodeAddress{Type: core.AddressPodRange, Address: k.cfg.Pods.String()})
	if k.cfg.LocalAPI != 0 {
		status.Addresses = append(status.Addresses, corev1.NodeAddress{Type: core.AddressAPI, Address: core.APILocal})
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	if k.condition != nil {
		status.Conditions = append(status.Conditions, *k.condition)
	}
}

// Changed returns a channel that is signaled when the result of AddTo changes. It has a single receiver.
func (k *Keeper) Changed() <-chan struct{} { return k.changed }
