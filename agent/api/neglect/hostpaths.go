package neglect

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/project/inplace"
)

const ownBackup = "keep your own backup"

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
		volume := server.VolumeOf(namespace, claim)
		return volume == nil || storage.IsManaged(volume)
	})
}

// ForeignData names the host paths and the claims of a namespace's workloads that no backup can contain,
// or returns "".
func ForeignData(server *backend.Server, namespace string, workloads []object.Object) string {
	return abbreviate(slices.Concat(hostPathsOf(workloads...), foreignClaimsOf(server, namespace, workloads...)))
}

// foreignClaims finds the claims that no backup contains, whatever its schedule.
func (f *Finder) foreignClaims(ctx context.Context) (notes []Note, _ error) {
	workloads, err := object.Workloads(f.store(), "")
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

// hostData finds the host paths to which workloads write. No backup contains them, whatever its schedule.
func (f *Finder) hostData(ctx context.Context) (notes []Note, _ error) {
	workloads, err := object.Workloads(f.store(), "")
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
	placements, err := list[placement.ProjectPlacement](f.store(), object.KindProjectPlacement)
	if err != nil {
		return nil, err
	}

	onHost := &kind{"have data in host directories, which skein does not back up", ownBackup}
	for _, namespace := range slices.Sorted(maps.Keys(paths)) {
		written := slices.Compact(slices.Sorted(slices.Values(paths[namespace])))
		note := Note{Topic: Backup, Namespace: namespace, Remedy: ownBackup, kind: onHost}
		note.Text = fmt.Sprintf("%s has data in host directories, which skein does not back up (%s)", namespace, abbreviate(written))

		if i := slices.IndexFunc(written, func(path string) bool { return placement.IsConvertible(placements, namespace, path) }); i >= 0 {
			note.Remedy = inplace.BackupAdvice(namespace, slices.Concat(written[i:], written[:i]))
		}
		notes = append(notes, note)
	}
	return notes, nil
}
