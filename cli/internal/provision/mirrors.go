package provision

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/skein-dev/skein/cli/internal/mirrordefault"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// A mirrorChoice is the content of mirrorChoiceFile on a host. The cluster cannot hold this record,
// because a run may be interrupted as soon as the cluster exists.
type mirrorChoice string

const (
	noMirrorChoice mirrorChoice = "" // the file does not exist
	// mirrorPending is on the host that creates a cluster, from before its first start until the
	// default is on. No other host joins in that time.
	mirrorPending mirrorChoice = "pending"
	// mirrorDeclined is on the hosts that became nodes after the user declined the default.
	mirrorDeclined mirrorChoice = "declined"
)

const mirrorChoiceFile = "/etc/skein/mirror-default" // facts.sh reads it

// classTimeout limits the wait for a new cluster to accept the default class.
const classTimeout = 30 * time.Second

// A mirrorPlan is the part of a plan that concerns mirroring volumes by default.
type mirrorPlan struct {
	turnOn   bool
	declined bool
	summary  string // the decision for a new cluster, or the effect of growing one
	advice   string // lines on how to switch an existing cluster
}

const mirrorCost = `mirrored by default, so that applications keep their data and move
           when a node fails. Writes are slower, and Pods with volumes pause if
           two nodes are lost at once. To decline, pass --no-mirror.`

const oneCopyCost = `one copy each, with snapshots and backups that need no freeze. They
           get mirrors when the cluster has three nodes. A busy database
           commits about a quarter less than on a plain directory. To decline,
           pass --no-mirror.`

const twoNodeVolumes = `directories, each with a replica that is a few minutes old. New
           volumes are mirrored once the cluster has three nodes, and their
           writes are then slower. To decline, pass --no-mirror.`

const secondNodeVolumes = `those with one copy get no mirror until there are three nodes.
           New ones are directories with a replica.`

const growthCost = `those with one copy get a mirror, and no container restarts. Each
           commit then also waits for the network and for a second disk.`

// planMirrors decides whether to turn on the default. Only a new cluster gets it.
func (p *plan) planMirrors(s *survey) {
	declinedEarlier := slices.ContainsFunc(p.with(keep), func(st *step) bool { return st.mirrorChoice == mirrorDeclined })
	p.mirrors.declined = s.NoMirror || declinedEarlier

	if p.ca == nil || p.resumesCreation(s) {
		p.planNewMirrors()
	} else if s.classes != nil {
		p.planExistingMirrors(s)
	}
}

// resumesCreation reports whether an earlier run created the cluster, and was interrupted before it
// turned on the default. A cluster that has since gained a node or a default class is the user's.
func (p *plan) resumesCreation(s *survey) bool {
	members := p.with(keep)
	if len(members) != 1 || members[0].mirrorChoice != mirrorPending || len(s.nodes) > 1 {
		return false
	}
	return s.classes == nil || hasNoDefault(*s.classes)
}

// hasNoDefault reports whether the user has made no decision about a cluster's default class.
func hasNoDefault(c mirrordefault.Classes) bool {
	return c.State == mirrordefault.Absent && len(c.Others) == 0
}

func (p *plan) planNewMirrors() {
	notMirrored := "not mirrored by default"
	cost := mirrorCost
	switch len(p.steps) {
	case 1:
		notMirrored = "directories"
		cost = oneCopyCost
	case 2:
		cost = twoNodeVolumes
	}

	switch {
	case p.mirrors.declined:
		p.mirrors.summary = notMirrored
	case slices.ContainsFunc(p.steps, (*step).cannotMirror):
		p.mirrors.summary = notMirrored + ", because a host does not support mirroring; see the warnings"
		p.warnOfMirrorProblems(p.steps)
	default:
		p.mirrors.summary = cost
		p.mirrors.turnOn = true
	}
}

func (p *plan) planExistingMirrors(s *survey) {
	state := s.classes.State
	isDefault := state == mirrordefault.On || state == mirrordefault.Reserving
	if isDefault {
		p.warnOfMirrorProblems(p.with(join))
	}
	if isDefault && p.reachesThree {
		p.mirrors.summary = growthCost
	}
	if state == mirrordefault.On && p.nodes == 2 && len(p.with(join)) > 0 {
		p.mirrors.summary = secondNodeVolumes
	}
	if isDefault && s.NoMirror {
		p.warn(`--no-mirror does not change an existing cluster; run "skein volume mirror --default --off" for that`)
	}

	if state == mirrordefault.On || p.mirrors.declined || len(s.classes.Others) > 0 || p.nodes < mirrorstate.MinNodes {
		return
	}

	const command = `run "skein volume mirror --default"`
	if state == mirrordefault.Reserving {
		p.mirrors.advice = "note: each new volume reserves its claim's whole size on two nodes\n" +
			"hint: to let new volumes take only the space of their data, " + command + "\n"
		return
	}

	p.mirrors.advice = "note: volumes are not mirrored by default, so their Pods wait for a failed node\n" +
		"hint: to mirror new volumes, " + command + `; "skein volume mirror --all -A" converts existing ones` + "\n"
	p.warnOfMirrorProblems(p.steps)
}

func (st *step) cannotMirror() bool { return st.report.MirrorProblem != "" }

func (p *plan) warnOfMirrorProblems(steps []*step) {
	for _, st := range steps {
		if st.cannotMirror() {
			p.warn("%s: %s", st.label, st.report.MirrorProblem)
		}
	}
}

// mirrorChoiceFor returns the choice to record on a new node. It replaces the one from any earlier
// cluster of the host.
func (p *plan) mirrorChoiceFor(st *step) mirrorChoice {
	switch {
	case p.mirrors.declined:
		return mirrorDeclined
	case p.mirrors.turnOn && st.action == create:
		return mirrorPending
	}
	return noMirrorChoice
}

func (h *host) recordMirrorChoice(ctx context.Context, choice mirrorChoice) error {
	if choice == h.mirrorChoice {
		return nil
	}

	_, err := h.query(ctx, `
		mkdir -p -m 700 "${file%/*}"
		if [ -z "$choice" ]; then
			rm -f "$file"
		else
			echo "$choice" >"$file"
			sync "$file"
		fi
		sync "${file%/*}"`, map[string]string{"file": mirrorChoiceFile, "choice": string(choice)})
	if err != nil {
		return fmt.Errorf("write %s: %w", mirrorChoiceFile, err)
	}

	h.mirrorChoice = choice
	return nil
}

// settleMirrorDefault turns on the default if the plan does, and ends the pending state in any case.
func (r *runner) settleMirrorDefault(ctx context.Context, p *plan) error {
	return eachStep(p.with(keep, create), func(st *step) error {
		if st.mirrorChoice != mirrorPending {
			return nil
		}

		if p.mirrors.turnOn {
			if err := r.turnOnMirrorDefault(ctx, st.host); err != nil {
				return fmt.Errorf("mirror volumes by default: %w", err)
			}
		}

		choice := noMirrorChoice
		if p.mirrors.declined {
			choice = mirrorDeclined
		}
		return st.recordMirrorChoice(ctx, choice)
	})
}

// turnOnMirrorDefault creates the class, and never changes an existing one. It runs on a node, because
// this computer may be unable to reach the API. A cluster that has just started may reject the class
// until it has recorded its format.
func (r *runner) turnOnMirrorDefault(ctx context.Context, h *host) error {
	r.status(h, "creating the default StorageClass")
	defer r.done(h, "")

	script := `printf %s "$manifest" | ` + h.cliCommand("create", "-f", "-")
	return poll(ctx, classTimeout, func() error {
		classes, err := h.classes(ctx)
		if err != nil || !hasNoDefault(classes) {
			return err
		}

		_, err = h.query(ctx, script, map[string]string{"manifest": string(mirrordefault.Manifest())})
		return err
	})
}

func (h *host) classes(ctx context.Context) (mirrordefault.Classes, error) {
	out, err := h.query(ctx, h.cliCommand("get", "storageclasses", "-o", "json", "--request-timeout", "10s"), nil)
	if err != nil {
		return mirrordefault.Classes{}, err
	}
	return mirrordefault.ParseClasses([]byte(out))
}

// clusterClasses returns the default classes of the members' cluster, or nil if no member responds.
func clusterClasses(ctx context.Context, hosts []*host) *mirrordefault.Classes {
	for _, h := range hosts {
		if h.member() == nil || h.agentVersion == "" {
			continue
		}
		if classes, err := h.classes(ctx); err == nil {
			return &classes
		}
	}
	return nil
}
