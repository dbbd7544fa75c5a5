package neglect

import (
	"context"
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/hostpaths"
	"github.com/skein-dev/skein/internal/project/inplace"
)

const (
	ownBackup       = "keep your own backup"
	scheduleBackups = `run "skein backup create /mnt/DISK/skein --passphrase-file FILE --schedule @daily"`
)

// systemPaths describe a node, rather than hold an application's data. Many manifests mount them writable.
var systemPaths = []string{
	"/dev", "/etc/localtime", "/etc/timezone", "/lib/modules", "/proc", "/run", "/sys", "/tmp", "/usr/share/zoneinfo", "/var/log", "/var/run",
}

func holdsData(path string) bool {
	return path != "/" && !slices.ContainsFunc(systemPaths, func(system string) bool { return inplace.Within(path, system) })
}

// hostPathsOf returns the host paths in which workloads keep data.
func hostPathsOf(workloads ...object.Object) []string {
	return slices.DeleteFunc(object.MountsOf(nil, workloads...).WritableHostPaths(), func(path string) bool { return !holdsData(path) })
}

// foreignClaimsOf returns the claims to which a namespace's workloads write, and whose storage skein does
// not manage, as with NFS.
func foreignClaimsOf(server *backend.Server, namespace string, workloads ...object.Object) []string {
	return slices.DeleteFunc(object.MountsOf(nil, workloads...).WritableClaims(), func(claim string) bool {
		volume := server.SharedVolumeOf(namespace, claim)
		return volume == nil || storage.IsManaged(volume)
	})
}

// ForeignData names the host paths and the claims of a namespace's workloads that no backup can contain,
// or returns "".
func ForeignData(server *backend.Server, namespace string, workloads []object.Object) string {
	_, foreign := dividePaths(server, namespace, hostPathsOf(workloads...))
	return abbreviate(slices.Concat(foreign, foreignClaimsOf(server, namespace, workloads...)))
}

// ProjectPaths names the host paths of a namespace's workloads that a backup can contain, or returns "".
func ProjectPaths(server *backend.Server, namespace string, workloads []object.Object) string {
	own, _ := dividePaths(server, namespace, hostPathsOf(workloads...))
	return abbreviate(own)
}

// dividePaths returns the host paths of a namespace that a backup can contain, and the others.
func dividePaths(server *backend.Server, namespace string, paths []string) (own, foreign []string) {
	store := server.Cfg.Consensus.Store()
	row, ok := store.Get(state.Key{Kind: object.KindNamespace, Name: namespace})
	if !ok {
		return nil, paths
	}
	ns, err := object.Shared[corev1.Namespace](row)
	if err != nil || !object.IsProject(ns) {
		return nil, paths
	}

	directory := "/"
	if p, _ := object.PlacementOf(store, namespace); p != nil { // status reports the error
		directory = p.Spec.Directory
	}
	for _, path := range paths {
		if hostpaths.IsSystem(path, directory) {
			foreign = append(foreign, path)
		} else {
			own = append(own, path)
		}
	}
	return own, foreign
}

// SchedulesOf returns the backup schedules that cover a namespace, including paused ones.
func SchedulesOf(store *state.Store, namespace string) ([]*cluster.BackupSchedule, error) {
	schedules, err := list[cluster.BackupSchedule](store, cluster.KindBackupSchedule)
	isOther := func(b *cluster.BackupSchedule) bool { return b.Spec.Namespace != "" && b.Spec.Namespace != namespace }
	return slices.DeleteFunc(schedules, isOther), err
}

// foreignClaims finds the claims that no backup contains, whatever its schedule.
func (f *Finder) foreignClaims(ctx context.Context) (notes []Note, _ error) {
	workloads, err := object.SharedWorkloads(f.store(), "")
	if err != nil {
		return nil, err
	}

	claims := map[string][]string{} // by namespace
	for _, obj := range workloads {
		namespace := obj.GetNamespace()
		written := foreignClaimsOf(f.server, namespace, obj)
		if len(written) > 0 && f.matters(namespace) && f.server.Allowed(ctx, authz.OnKey("get", object.KeyOf(obj))) {
			claims[namespace] = append(claims[namespace], written...)
		}
	}

	external := &kind{"have data on external storage, which skein does not back up", ownBackup}
	for _, namespace := range slices.Sorted(maps.Keys(claims)) {
		written := slices.Compact(slices.Sorted(slices.Values(claims[namespace])))
		text := fmt.Sprintf("%s has data on external storage, which skein does not back up (%s)", namespace, abbreviate(written))
		notes = append(notes, Note{Topic: Backup, Namespace: namespace, Text: text, Remedy: ownBackup, kind: external})
	}
	return notes, nil
}

// hostData finds the host paths to which workloads write, and that no schedule backs up.
func (f *Finder) hostData(ctx context.Context) (notes []Note, _ error) {
	workloads, err := object.SharedWorkloads(f.store(), "")
	if err != nil {
		return nil, err
	}

	paths := map[string][]string{} // by namespace
	for _, obj := range workloads {
		namespace := obj.GetNamespace()
		written := hostPathsOf(obj)
		if len(written) > 0 && f.matters(namespace) && f.server.Allowed(ctx, authz.OnKey("get", object.KeyOf(obj))) {
			paths[namespace] = append(paths[namespace], written...)
		}
	}

	onHost := &kind{"have data in host directories, which skein does not back up", ownBackup}
	unscheduled := &kind{"have data in host directories without a backup schedule", scheduleBackups}
	for _, namespace := range slices.Sorted(maps.Keys(paths)) {
		schedules, err := SchedulesOf(f.store(), namespace)
		if err != nil {
			return nil, err
		}

		own, foreign := dividePaths(f.server, namespace, slices.Compact(slices.Sorted(slices.Values(paths[namespace]))))
		if len(own) > 0 && len(schedules) == 0 {
			text := fmt.Sprintf("%s has data in host directories without a backup schedule (%s)", namespace, abbreviate(own))
			notes = append(notes, Note{Topic: Backup, Namespace: namespace, Text: text, Remedy: scheduleBackups, kind: unscheduled})
		}
		if len(foreign) > 0 {
			text := fmt.Sprintf("%s has data in host directories, which skein does not back up (%s)", namespace, abbreviate(foreign))
			notes = append(notes, Note{Topic: Backup, Namespace: namespace, Text: text, Remedy: ownBackup, kind: onHost})
		}
	}
	return notes, nil
}
