package compose

import (
	"context"
	"encoding/base64"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/internal/project/autoupdate"
)

// A Secret or ConfigMap with mounted files changes in place only if a single workload mounts it.
// Otherwise the change would reach the services whose turn has not come, so the new contents become a
// version: an object whose name ends with a keyed hash. Unchanged contents keep their stored name.

// versionOfLabel holds the name that a version would have without its hash.
const versionOfLabel = "compose.skein.dev/version-of"

var versionSuffix = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`-[0-9a-f]{12}$`) })

// A StoredFilesFunc returns the Secrets and ConfigMaps of a project and, if there are any, its workloads.
type StoredFilesFunc func(ctx context.Context, namespace string) (files, workloads []Object, err error)

// A FileVersion is a stored version of mounted files.
type FileVersion struct {
	Kind, Name string // in the form that the CLI accepts
	Created    time.Time
}

type storedFiles struct {
	files     []Object
	workloads []fileUser
}

// A fileUser is a workload that may mount files.
type fileUser struct {
	app     string
	volumes []corev1.Volume
}

// readStoredFiles calls read, which may be nil, if the converted project mounts files.
func (c *converter) readStoredFiles(ctx context.Context, read StoredFilesFunc) (stored storedFiles, err error) {
	mountsFiles := c.mountsZone || c.out.HasFiles()
	if read == nil || !mountsFiles {
		return stored, nil
	}

	var workloads []Object
	stored.files, workloads, err = read(ctx, c.namespace)
	for _, o := range workloads {
		stored.workloads = append(stored.workloads, fileUser{app: o.App(), volumes: o.podSpec().Volumes})
	}
	return stored, err
}

// HasFiles reports whether the manifest has a Secret or ConfigMap with mounted files.
func (m *Manifest) HasFiles() bool { return slices.ContainsFunc(m.Objects, Object.holdsFiles) }

func (c *converter) hasFileVersions() bool {
	return slices.ContainsFunc(c.out.Objects, Object.IsFileVersion)
}

// IsFileVersion reports whether the object holds files that have changed since their first apply, under
// a new name.
func (o Object) IsFileVersion() bool { return o.label(versionOfLabel) != "" }

func (o Object) label(key string) string {
	value, _ := nestedObject(o.Fields, "metadata", "labels")[key].(string)
	return value
}

func (o Object) holdsFiles() bool {
	holdsData := o.Fields["kind"] == secretKind.kind || o.Fields["kind"] == configKind.kind
	return holdsData && o.label(EnvLabel) == "" && o.label(autoupdate.Label) == ""
}

// fileData returns the entries of a Secret or ConfigMap by SECTION/KEY.
func (o Object) fileData() map[string]string {
	data := map[string]string{}
	for _, section := range []string{"data", "binaryData"} {
		for key, value := range nestedObject(o.Fields, section) {
			text, _ := value.(string) // the API may return null for an empty file
			data[section+"/"+key] = text
		}
	}
	return data
}

// usersIn returns the number of services among workloads that mount the object.
func (o Object) usersIn(workloads []fileUser) int {
	apps := map[string]bool{}
	for _, workload := range workloads {
		if slices.Contains(mountedObjects(workload.volumes), o.ref()) {
			apps[workload.app] = true
		}
	}
	return len(apps)
}

// renameIn makes the workloads that mount a Secret or ConfigMap refer to it by another name.
func (o Object) renameIn(workloads []fileUser, name string) {
	isSecret := o.Fields["kind"] == secretKind.kind
	for _, workload := range workloads {
		for i := range workload.volumes {
			switch v := &workload.volumes[i]; {
			case isSecret && v.Secret != nil && v.Secret.SecretName == o.Name():
				v.Secret.SecretName = name
			case !isSecret && v.ConfigMap != nil && v.ConfigMap.Name == o.Name():
				v.ConfigMap.Name = name
			}
		}
	}
}

// versionFiles renames the objects that must not change in place. It runs last, so that no hash in a Pod
// template depends on those names.
func (c *converter) versionFiles() {
	var workloads []fileUser
	for _, w := range c.workloads() {
		workloads = append(workloads, fileUser{app: w.app(), volumes: w.template.Spec.Volumes})
	}

	for _, d := range c.drafts {
		o := d.encode() // the form of the stored files
		if !o.holdsFiles() {
			continue
		}
		if name := c.versionName(o, workloads); name != o.Name() {
			o.renameIn(workloads, name)
			d.GetLabels()[versionOfLabel] = o.Name()
			d.SetName(name)
		}
	}

	for _, o := range c.storedFiles.files {
		timestamp, _ := nestedObject(o.Fields, "metadata")["creationTimestamp"].(string)
		created, err := time.Parse(time.RFC3339, timestamp)
		if err == nil && o.IsFileVersion() && o.usersIn(c.storedFiles.workloads) == 0 {
			kind, name, _ := strings.Cut(o.ref(), "/")
			c.out.UnmountedVersions = append(c.out.UnmountedVersions, FileVersion{Kind: kind, Name: name, Created: created})
		}
	}
}

// versionName returns the name under which the contents of o are stored. converted has the
// workloads of the manifest.
func (c *converter) versionName(o Object, converted []fileUser) string {
	workloads := c.storedFiles.workloads
	data := o.fileData()

	var same []Object
	exists := false
	versioned := false
	for _, stored := range c.storedFiles.files {
		isVersion := stored.Fields["kind"] == o.Fields["kind"] && stored.label(versionOfLabel) == o.Name()
		switch {
		case stored.ref() == o.ref():
			exists = true
		case !isVersion:
			continue
		case stored.usersIn(workloads) > 0:
			versioned = true
		}
		if maps.Equal(stored.fileData(), data) {
			same = append(same, stored)
		}
	}
	if len(same) > 0 {
		return slices.MaxFunc(same, func(a, b Object) int { return a.usersIn(workloads) - b.usersIn(workloads) }).Name()
	}

	oneOff := c.env.options.Service != "" // "run" must not change the service
	shared := oneOff || o.usersIn(slices.Concat(workloads, converted)) > 1
	reachesOthers := exists && shared
	if versioned || reachesOthers {
		return c.keyedName(o.Name(), data)
	}
	return o.Name()
}

// NameFilesAsIn replaces each Secret or ConfigMap with the versions of it that the stored workloads mount.
// The result identifies the project's objects, and must not be applied.
func (m *Manifest) NameFilesAsIn(workloads []Object) {
	mounted := map[string]bool{}
	for _, workload := range workloads {
		for _, ref := range workload.Mounts() {
			mounted[ref] = true
		}
	}

	var objects []Object
	for _, o := range m.Objects {
		versions := slices.DeleteFunc(sortedKeys(mounted), func(ref string) bool {
			return !o.holdsFiles() || ref == o.ref() || versionSuffix().ReplaceAllString(ref, "") != o.ref()
		})
		if len(versions) == 0 || mounted[o.ref()] {
			objects = append(objects, o)
		}
		for _, ref := range versions {
			metadata := maps.Clone(nestedObject(o.Fields, "metadata"))
			_, metadata["name"], _ = strings.Cut(ref, "/")
			version := Object{Fields: maps.Clone(o.Fields), At: o.At}
			version.Fields["metadata"] = metadata
			objects = append(objects, version)
		}
	}
	m.Objects = objects
}

// zoneMount mounts /etc/localtime or /etc/timezone from a ConfigMap. The project keeps the file of its
// first apply, because the machines that apply it may be in different zones.
func (p *pod) zoneMount(m volumeMount) *corev1.VolumeMount {
	p.c.mountsZone = true
	path := filepath.Join(p.c.root, m.Source)
	if file, ok := p.c.storedFiles.configFile(objectName(p.c.relative(path)), filepath.Base(path)); ok {
		return p.mountFile(file, path, m.at, m.unnamed(), configKind)
	}
	if _, err := os.Stat(path); err != nil {
		return nil // the local host has no time zone file
	}
	return p.file(path, m.at, m.unnamed(), configKind)
}

// configFile returns a file of a stored ConfigMap, with the mode that it is mounted with.
func (s storedFiles) configFile(name, key string) (_ configFile, ok bool) {
	i := slices.IndexFunc(s.files, func(o Object) bool { return o.ref() == "configmap/"+name })
	if i < 0 {
		return configFile{}, false
	}

	file := configFile{mode: 0o644}
	for _, workload := range s.workloads {
		for j := range workload.volumes {
			if source := workload.volumes[j].ConfigMap; source != nil && source.Name == name && source.DefaultMode != nil {
				file.mode = *source.DefaultMode
			}
		}
	}

	data := s.files[i].fileData()
	if text, ok := data["data/"+key]; ok {
		file.text = []byte(text)
		return file, true
	}
	encoded, ok := data["binaryData/"+key]
	text, err := base64.StdEncoding.DecodeString(encoded)
	file.text = text
	return file, ok && err == nil
}
