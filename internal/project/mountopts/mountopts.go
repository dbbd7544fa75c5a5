// Package mountopts defines annotations that give a Compose service Docker's volume behavior where
// the Kubernetes API has no field for it. The Compose converter writes the annotations, and the
// leader and the nodes read them.
package mountopts

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

const (
	// Annotation holds the options of a Pod's volumes: "tmp:tmpfs,mode=1770;data:populate".
	Annotation = "compose.skein.dev/mount-options"
	// AnnotationReplica holds the replica index of a Pod with per-replica volumes. It is also set
	// on the claims created for that Pod. The Pod with index 0 has no such annotation and uses the
	// claims named in the template.
	AnnotationReplica = "compose.skein.dev/replica"
	// AnnotationLayerOwner holds the UID whose writable layers the Pod of a Deployment may take.
	AnnotationLayerOwner = "compose.skein.dev/layer-owner"
	// AnnotationReserve limits the disk space that a leader before release 0.7.0 reserves for a claim
	// with a default size. Later leaders reserve none.
	AnnotationReserve = "compose.skein.dev/reserve"
)

// Options are the options of one volume of a Pod.
type Options struct {
	// Mode, UID and GID apply to the root of a tmpfs or of a newly created volume. UID and GID
	// also apply to a file from a Secret or ConfigMap. Nil keeps the default.
	Mode, UID, GID *uint32

	Tmpfs      bool // give each container a new tmpfs in place of the emptyDir
	Exec       bool // allow programs to run from the tmpfs
	Populate   bool // copy the image's files whenever a new Pod finds the volume empty
	Device     bool // the hostPath is a device of any type, or a directory of devices
	Plain      bool // mount the files of a Secret without links, and do not update them
	PerReplica bool // each replica of the Deployment gets its own claim
}

type flag struct {
	name  string
	value *bool
}

func (o *Options) flags() []flag {
	return []flag{
		{"tmpfs", &o.Tmpfs}, {"exec", &o.Exec}, {"populate", &o.Populate}, {"device", &o.Device}, {"plain", &o.Plain}, {"per-replica", &o.PerReplica},
	}
}

type number struct {
	name       string
	value      **uint32
	base, bits int
}

func (o *Options) numbers() []number {
	return []number{{"mode", &o.Mode, 8, 12}, {"uid", &o.UID, 10, 31}, {"gid", &o.GID, 10, 31}}
}

// String returns the options separated by commas, in the form that Set accepts.
func (o Options) String() string {
	var words []string
	for _, f := range o.flags() {
		if *f.value {
			words = append(words, f.name)
		}
	}
	for _, n := range o.numbers() {
		if *n.value != nil {
			words = append(words, n.name+"="+strconv.FormatUint(uint64(**n.value), n.base))
		}
	}
	return strings.Join(words, ",")
}

// Set adds comma-separated options such as "tmpfs,mode=1770".
func (o *Options) Set(list string) error {
	for word := range strings.SplitSeq(list, ",") {
		if err := o.set(word); err != nil {
			return err
		}
	}
	return nil
}

func (o *Options) set(word string) error {
	for _, f := range o.flags() {
		if word == f.name {
			*f.value = true
			return nil
		}
	}
	for _, n := range o.numbers() {
		if text, ok := strings.CutPrefix(word, n.name+"="); ok {
			value, err := strconv.ParseUint(text, n.base, n.bits)
			if err != nil {
				return fmt.Errorf("invalid %s %q", n.name, text)
			}
			*n.value = new(uint32(value))
			return nil
		}
	}
	return fmt.Errorf("unknown option %q", word)
}

// Format returns the value of Annotation for options by volume name.
func Format(volumes map[string]Options) string {
	var entries []string
	for _, name := range slices.Sorted(maps.Keys(volumes)) {
		if list := volumes[name].String(); list != "" {
			entries = append(entries, name+":"+list)
		}
	}
	return strings.Join(entries, ";")
}

// Parse returns the options in a value of Annotation, by volume name.
func Parse(value string) (map[string]Options, error) {
	volumes := map[string]Options{}
	if value == "" {
		return volumes, nil
	}
	for entry := range strings.SplitSeq(value, ";") {
		name, list, _ := strings.Cut(entry, ":")
		var o Options
		if err := o.Set(list); err != nil {
			return nil, fmt.Errorf("annotation %s: volume %s: %w", Annotation, name, err)
		}
		volumes[name] = o
	}
	return volumes, nil
}

// Replica returns the index in AnnotationReplica, or 0.
func Replica(annotations map[string]string) int {
	index, _ := strconv.ParseUint(annotations[AnnotationReplica], 10, 30)
	return int(index)
}

// ReplicaClaim returns the name of the claim that a replica uses in place of the template's claim.
func ReplicaClaim(claim string, index int) string {
	if index == 0 {
		return claim
	}
	return claim + "." + strconv.Itoa(index)
}
