package neglect

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/internal/inplace"
)

// systemPaths describe a node, rather than hold an application's data. Many manifests mount them writable.
var systemPaths = []string{
	"/dev", "/etc/localtime", "/etc/timezone", "/lib/modules", "/proc", "/run", "/sys", "/tmp", "/usr/share/zoneinfo", "/var/log", "/var/run",
}

func holdsData(path string) bool {
	return path != "/" && !slices.ContainsFunc(systemPaths, func(system string) bool { return inplace.Within(path, system) })
}

// hostData finds the host paths to which workloads write. No backup contains them, whatever its schedule.
func (f *Finder) hostData(ctx context.Context) (notes []Note, _ error) {
	workloads, err := object.Workloads(f.store(), "")
	if err != nil {
		return nil, err
	}

	paths := map[string][]string{} // by namespace
	inPlace := map[string]bool{}
	for _, obj := range workloads {
		namespace := obj.GetNamespace()
		written := slices.DeleteFunc(object.MountsOf(nil, obj).WritableHostPaths(), func(path string) bool { return !holdsData(path) })
		if len(written) == 0 || !f.matters(namespace) || !f.server.Allowed(ctx, authz.OnKey("get", object.KeyOf(obj))) {
			continue
		}

		paths[namespace] = append(paths[namespace], written...)
		template, _ := object.PodTemplateOf(obj)
		_, placed := placement.MountsOf(template)
		inPlace[namespace] = inPlace[namespace] || placed
	}

	for _, namespace := range slices.Sorted(maps.Keys(paths)) {
		list := slices.Compact(slices.Sorted(slices.Values(paths[namespace])))
		remedy := "keep your own backup"
		if inPlace[namespace] {
			remedy = inplace.BackupAdvice(namespace, list)
		}
		text := fmt.Sprintf("%s has data in host directories, which skein does not back up (%s)", namespace, abbreviate(list))
		notes = append(notes, Note{Topic: Backup, Namespace: namespace, Text: text, Remedy: remedy})
	}
	return notes, nil
}
