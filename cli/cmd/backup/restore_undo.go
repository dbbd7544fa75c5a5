package backup

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/text/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// setAside is the current data of a claim that a restore replaces.
type setAside struct {
	namespace, claim, volume string
	amount                   string // its size and age
}

// findSetAside returns the data that plan replaces.
func (r *clusterRestore) findSetAside(ctx context.Context, plan *skeinv1.RestoreClusterResponse) []setAside {
	if !r.start.GetReplace() || len(plan.GetGroups()) == 0 {
		return nil
	}
	list, err := r.cluster.ListVolumes(ctx, &skeinv1.ListVolumesRequest{Namespace: cmp.Or(r.start.GetInto(), r.backup.scope)})
	if err != nil {
		r.Warn([]string{"cannot measure the data that is replaced: " + err.Error()})
	}

	byName := map[string]*skeinv1.VolumeInfo{}
	for _, v := range list.GetVolumes() {
		byName[v.GetVolume()] = v
	}
	current := plan.GetSetAside() // includes what an interrupted restore has replaced

	var all []setAside
	for _, g := range plan.GetGroups() {
		for _, claim := range g.GetClaims() {
			if volume := current[g.GetNamespace()+"/"+claim]; volume != "" {
				amount := describeNewerData(byName[volume], r.backup.Record.Time, r.Now())
				all = append(all, setAside{namespace: g.GetNamespace(), claim: claim, volume: volume, amount: amount})
			}
		}
	}
	return all
}

// describeNewerData returns the size of a volume, and for how long after a backup Pods could write to
// it. v may be nil.
func describeNewerData(v *skeinv1.VolumeInfo, backup, now time.Time) string {
	size := "unknown size"
	if v.GetMeasured() {
		size = bytesize.BinaryWithUnit(v.GetUsedBytes())
	}
	lastUsed := now
	if at := v.GetUnusedSince(); at > 0 {
		lastUsed = time.Unix(at, 0)
	}
	if !lastUsed.After(backup) {
		return size + ", not used since the backup"
	}
	return size + ", up to " + textutil.Age(lastUsed.Sub(backup)) + " newer than the backup"
}

func (r *clusterRestore) announceSetAside(all []setAside, suffix string) {
	for _, a := range all {
		fmt.Fprintln(r.Text(), textutil.Sanitize(fmt.Sprintf("setting aside the current data of %s/%s: %s%s", a.namespace, a.claim, a.amount, suffix)))
	}
}

// printUndo prints where the replaced data is kept, and the commands that switch back to it.
func (r *clusterRestore) printUndo(all []setAside, done *skeinv1.RestoreClusterResponse) {
	var namespaces []string
	for _, a := range all {
		text := fmt.Sprintf("the previous data of %s/%s (%s) is kept for up to seven days as volume %s", a.namespace, a.claim, a.amount, a.volume)
		fmt.Fprintln(r.Text(), textutil.Sanitize(text))
		if !slices.Contains(namespaces, a.namespace) {
			namespaces = append(namespaces, a.namespace)
		}
	}
	for _, namespace := range namespaces {
		inNamespace := slices.DeleteFunc(slices.Clone(all), func(a setAside) bool { return a.namespace != namespace })
		command, manual := undoCommand(inNamespace, done.GetUsers())
		condition := ""
		if len(manual) > 0 {
			condition = ", once you have stopped " + strings.Join(manual, " and ")
		}
		text := fmt.Sprintf("to switch back to the previous data in namespace %s%s: %s", namespace, condition, command)
		fmt.Fprintln(r.Stdout, textutil.Sanitize(r.QualifyHint(text))) // not wrapped, so that it can be pasted
	}
}

// undoCommand returns the command that switches claims of one namespace back, and the workloads that
// it cannot stop. All claims switch together, so that no database member overwrites another.
func undoCommand(claims []setAside, users []*skeinv1.ClaimUser) (command string, manual []string) {
	namespace := claims[0].namespace
	skein := func(format string, args ...any) string {
		return "skein " + fmt.Sprintf(format, args...) + " -n " + namespace
	}

	var names, undelete []string
	for _, a := range claims {
		names = append(names, a.claim)
		undelete = append(undelete, skein("volume undelete %s --volume %s", a.claim, a.volume))
	}

	var stop, start []string
	for _, u := range users {
		uses := slices.ContainsFunc(u.GetClaims(), func(claim string) bool { return slices.Contains(names, claim) })
		name := u.GetObject().GetKind() + "/" + u.GetObject().GetName()
		switch {
		case !uses || u.GetObject().GetNamespace() != namespace:
		case u.Replicas == nil:
			manual = append(manual, name)
		case u.GetReplicas() > 0:
			stop = append(stop, skein("scale %s --replicas 0", name))
			start = append(start, skein("scale %s --replicas %d --no-wait", name, u.GetReplicas()))
		}
	}

	remove := []string{skein("volume rm %s", strings.Join(names, " "))}
	return strings.Join(slices.Concat(stop, remove, undelete, start), " && "), manual
}
