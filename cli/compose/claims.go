package compose

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/cli/internal/apifields"
	"github.com/skein-dev/skein/internal/project/inplace"
	"github.com/skein-dev/skein/internal/project/mountopts"
)

// SourceAnnotation records the source of a claim: the volume or local path in the Compose file
// whose data the claim stores. Existing claims are looked up by this annotation, never by name. Its
// value is one of the prefixes below followed by an identifier.
const SourceAnnotation = "compose.skein.dev/source"

const (
	sourceVolume    = "volume:"    // a named volume of this project, by its key
	sourceNamed     = "name:"      // a volume with "name:", by that name
	sourceDirectory = "dir:"       // a local directory, by its path relative to the project or to ~
	sourceFile      = "file:"      // a local file, by its path relative to the project or to ~
	sourceAnonymous = "anonymous:" // an anonymous volume, as SERVICE:TARGET
	sourceNone      = "none"       // the user has detached the claim from the project's files
)

// IsAnonymous reports whether a value of SourceAnnotation names an anonymous volume.
func IsAnonymous(source string) bool { return strings.HasPrefix(source, sourceAnonymous) }

// IsLocal reports whether a value of SourceAnnotation names a local file or directory.
func IsLocal(source string) bool {
	return strings.HasPrefix(source, sourceDirectory) || strings.HasPrefix(source, sourceFile)
}

// HasLocalName reports whether a claim has one of the names that are reserved for local files and directories.
func HasLocalName(claim string) bool {
	return strings.HasPrefix(claim, "dir-") || strings.HasPrefix(claim, "file-")
}

// LocalPath returns the path in a value of SourceAnnotation for which IsLocal is true, as it would be
// written in the Compose file.
func LocalPath(source string) string {
	_, name, _ := strings.Cut(source, ":")
	if filepath.IsLocal(name) && !strings.HasPrefix(name, "~/") && name != "." {
		return "./" + name
	}
	return name
}

// GlobalName returns the explicit "name:" of a volume, given its SourceAnnotation value. Docker
// shares a volume with such a name between projects. ok is false for other sources.
func GlobalName(source string) (name string, ok bool) { return strings.CutPrefix(source, sourceNamed) }

// IsVolumeOf reports whether name is Docker's default name, PROJECT_KEY, for the named volume that
// source identifies in the project with the given namespace.
func IsVolumeOf(source, namespace, name string) bool {
	key, ok := strings.CutPrefix(source, sourceVolume)
	project, found := strings.CutSuffix(name, "_"+key)
	return ok && found && objectName(project) == namespace
}

// claimSize is the size of a claim if the file specifies none.
const claimSize = "10Gi"

// smallReservation is the value of mountopts.AnnotationReserve on the claim of an anonymous volume or
// a single file. No leader reads it, but removing it would change stored claims and Pod templates.
const smallReservation = "64Mi"

// defaultSizeAnnotation marks a claim that requests claimSize because the file specifies no size.
// The scheduler reserves no space for it. On a claim with an explicit size, the annotation
// has the value "none". That distinguishes the claim from one that an older release created with
// the default size and no annotation.
const defaultSizeAnnotation = "compose.skein.dev/default-size"

// Stored describes the claims and scaled services that a project already has in the cluster.
type Stored struct {
	Claims []StoredClaim
	Uses   []ClaimUse // needed only if a claim lacks SourceAnnotation
	Scaled []string   // Deployments that are scaled up and give each replica its own host name

	Placement *inplace.Placement // nil unless the project is in place
	// ReplacedNodes is the namespace's inplace.AnnotationReplacedNodes.
	ReplacedNodes map[string]string

	Discovery Discovery

	Network *StoredNetwork // nil unless the cluster isolates projects
}

// A StoredClaim is a claim in the project's namespace.
type StoredClaim struct {
	Name        string
	Annotations map[string]string
	Deleted     bool   // only the data remains; the next claim with this name inherits it
	Class       string // its storageClassName
	Enlarged    string // its size, if that exceeds the default
	Mirrored    bool   // it has a mirrored volume, or will get one
	Replaced    int64  // identifies the last restore, import or revert of its data; 0 if there was none
}

// A ClaimUse is a mount of a claim in a stored workload.
type ClaimUse struct {
	Claim, Container, Target string
	ReadOnly                 bool
	FromImage                bool // the volume is populated from the image
}

// A StoredFunc returns the existing claims and scaled services of a namespace.
type StoredFunc func(ctx context.Context, namespace string) (*Stored, error)

// A Claim is a PersistentVolumeClaim in the manifest.
type Claim struct {
	Name, Source, At string
	legacyName       string // name given by older releases, which did not record sources

	Path    string // the local file or directory that the claim stores, if any
	Written bool   // a service can write to Path

	// App, Container and Target are set for an image's VOLUME. They identify the workload and
	// container that mount the claim, and the mount path.
	App, Container, Target string
}

// claimSet maps the sources of a project to claims.
type claimSet struct {
	connected bool // a cluster is available, so local files can be copied into volumes
	stored    Stored
	names     map[string]string // claim names by source
	remote    map[string]bool   // names of NFS claims, which do not tie Pods to a node
	local     []localRoot
}

func (s *claimSet) find(name string) *StoredClaim {
	if i := slices.IndexFunc(s.stored.Claims, func(c StoredClaim) bool { return c.Name == name }); i >= 0 {
		return &s.stored.Claims[i]
	}
	return nil
}

// planClaims finds the existing claim of each source, and decides which local paths need claims.
func (c *converter) planClaims() {
	c.claims.names = map[string]string{}
	c.claims.remote = map[string]bool{}
	for _, claim := range c.claims.stored.Claims {
		source := claim.Annotations[SourceAnnotation]
		if source == "" || source == sourceNone || mountopts.Replica(claim.Annotations) > 0 {
			continue
		}
		if c.placing != nil && IsLocal(source) { // the placement names the claims of its paths
			continue
		}
		if other, ok := c.claims.names[source]; ok {
			c.refuse("", "detach the claim that you do not need by running: "+c.annotateCommand("CLAIM", sourceNone), "the claims %s and %s both store %s", other, claim.Name, source)
		}
		c.claims.names[source] = claim.Name
	}
	c.adoptLegacyClaims()
	c.planLocalRoots()
}

func (c *converter) annotateCommand(claim, source string) string {
	if strings.ContainsAny(source, " \t\"'$&;|<>()*?[]\\`#!") {
		source = "'" + strings.ReplaceAll(source, "'", `'\''`) + "'"
	}
	return fmt.Sprintf("skein -n %s annotate pvc %s --overwrite %s=%s", c.namespace, claim, SourceAnnotation, source)
}

// volumeSource returns the source of a top-level volume. Compose names a volume PROJECT_KEY by
// default, so "name: PROJECT_old" refers to the volume that used to have the key "old".
func (c *converter) volumeSource(key string) string {
	name := c.project.Volumes[key].Name
	if name == "" || name == c.project.Name+"_" {
		return sourceVolume + key
	}
	return VolumeSource(name, c.project.Name)
}

func anonymousSource(service, target string) string { return sourceAnonymous + service + ":" + target }

// maxName is the length to which objectName truncates a name.
const maxName = 50

// uniqueName returns an object name that consists of readable and a hash of identity.
func uniqueName(readable, identity string) string {
	name := objectName(readable)
	name = strings.TrimRight(name[:min(len(name), maxName-9)], "-")
	sum := sha256.Sum256([]byte(identity))
	return strings.TrimLeft(fmt.Sprintf("%s-%x", name, sum[:4]), "-")
}

// preferredName returns the name that a new claim for source gets unless that name is taken. Two
// sources have the same preferred name only if both are top-level volumes.
func preferredName(source string) string {
	kind, id, _ := strings.Cut(source, ":")
	switch kind + ":" {
	case sourceVolume, sourceNamed:
		name := objectName(id)
		if first, _, _ := strings.Cut(name, "-"); !slices.Contains([]string{"", "dir", "file", "anon"}, first) && len(id) < maxName {
			return name
		}
		return uniqueName(id, source)
	case sourceAnonymous:
		return uniqueName("anon-"+id, source)
	}
	if name := kind + "-" + id; objectName(name) == name {
		return name
	}
	return uniqueName(kind+"-"+id, source)
}

// claimName returns the name of the claim that stores source. A new claim never gets the name of an
// existing claim, or the preferred name of another volume in the file.
func (c *converter) claimName(source string) string {
	if name, ok := c.claims.names[source]; ok {
		return name
	}
	name := preferredName(source)
	contested := slices.ContainsFunc(sortedKeys(c.project.Volumes), func(key string) bool {
		other := c.volumeSource(key)
		return other != source && preferredName(other) == name
	})
	if contested || c.claims.isTaken(name, source) {
		name = uniqueName(name, source)
	}
	for c.claims.isTaken(name, source) { // the user has detached an earlier claim for this source
		name = uniqueName(preferredName(source), name)
	}
	c.claims.names[source] = name
	return name
}

// isTaken reports whether a name that was derived from a source belongs to another claim. A claim that was
// undeleted has no source, but the name of an anonymous volume identifies it.
func (s *claimSet) isTaken(name, source string) bool {
	claim := s.find(name)
	if claim == nil {
		return false
	}
	wasUndeleted := !claim.Deleted && claim.Annotations[SourceAnnotation] == ""
	return !wasUndeleted || !IsAnonymous(source)
}

// externalClaim returns the name of the claim for an external volume. The user creates that claim.
func (c *converter) externalClaim(key string) string {
	source := c.volumeSource(key)
	name, recorded := c.claims.names[source]
	if !recorded {
		name = objectName(source[strings.IndexByte(source, ':')+1:])
		// Older releases ignored "name:" and used the volume's key.
		old := c.claims.find(objectName(key))
		if old != nil && old.Annotations[SourceAnnotation] == "" && (c.claims.find(name) == nil || len(c.claims.usesOf(old.Name)) > 0) {
			name = old.Name
		}
	}
	at := c.sources.at("volumes", key)
	if claim := c.claims.find(name); claim != nil && !recorded && !slices.Contains([]string{"", sourceNone}, claim.Annotations[SourceAnnotation]) {
		c.refuse(at, "reassign the claim to this volume by running: "+c.annotateCommand(name, source), "the volume %s is external, but the claim %s already stores %s", key, name, claim.Annotations[SourceAnnotation])
	}
	c.external(at, "persistentvolumeclaim", name, "volume "+key, "skein create pvc "+name)
	return name
}

// A claimSpec describes a claim to add to the manifest.
type claimSpec struct {
	Claim
	size        string // empty for the default
	annotations map[string]string
	spec        corev1.PersistentVolumeClaimSpec // see sizedClaim
}

// addClaim adds the claim for a source to the manifest, unless it was already added, and returns
// the claim's name.
func (c *converter) addClaim(want claimSpec) (name string, added bool) {
	want.Name = c.claimName(want.Source)
	if slices.ContainsFunc(c.out.Claims, func(existing Claim) bool { return existing.Name == want.Name }) {
		return want.Name, false
	}
	c.out.Claims = append(c.out.Claims, want.Claim)
	stored := cmp.Or(c.claims.find(want.Name), &StoredClaim{})
	annotations := map[string]string{SourceAnnotation: want.Source, defaultSizeAnnotation: claimSize}
	switch {
	case want.size != "":
		annotations[defaultSizeAnnotation] = "none"
	case stored.Enlarged != "" && stored.Annotations[defaultSizeAnnotation] == stored.Enlarged:
		annotations[defaultSizeAnnotation] = stored.Enlarged // a move chose that size, not the user
	}
	maps.Copy(annotations, want.annotations)

	size := cmp.Or(want.size, stored.Enlarged, claimSize) // a claim cannot shrink
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: c.meta(want.Name, c.claimLabels()), Spec: sizedClaim(want.spec, size)}
	claim.Annotations = annotations
	c.put(want.At, "v1", "PersistentVolumeClaim", claim)
	return want.Name, true
}

// sizedClaim returns spec with a size. The access mode defaults to that of a local volume.
func sizedClaim(spec corev1.PersistentVolumeClaimSpec, size string) corev1.PersistentVolumeClaimSpec {
	spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: apifields.Quantity(size)}
	if spec.AccessModes == nil {
		spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
	}
	return spec
}

// nfsClaim adds a claim and a PersistentVolume for a directory on an NFS server.
func (c *converter) nfsClaim(key string, options types.Options) string {
	at := c.sources.at("volumes", key)
	source := c.volumeSource(key)
	name := c.claimName(source)
	if c.claims.remote[name] {
		return name
	}
	c.claims.remote[name] = true
	server := ""
	var rest []string
	for option := range strings.SplitSeq(options["o"], ",") {
		if value, ok := strings.CutPrefix(option, "addr="); ok {
			server = value
		} else if option != "" && option != "rw" {
			rest = append(rest, option)
		}
	}
	// Docker passes the options to the kernel, whose default for this type is version 3. A server may export
	// other paths with version 4.
	if options["type"] == "nfs" && !slices.ContainsFunc(rest, setsNFSVersion) && !c.isFromEarlierRelease() {
		rest = append(rest, "nfsvers=3")
	}

	modes := []corev1.PersistentVolumeAccessMode{corev1.ReadWriteMany}
	volume := &corev1.PersistentVolume{ObjectMeta: c.meta(c.namespace+"-"+name, nil), Spec: corev1.PersistentVolumeSpec{
		AccessModes:  modes,
		Capacity:     corev1.ResourceList{corev1.ResourceStorage: apifields.Quantity(claimSize)},
		ClaimRef:     &corev1.ObjectReference{Namespace: c.namespace, Name: name},
		MountOptions: rest,
	}}
	volume.Spec.NFS = &corev1.NFSVolumeSource{Server: server, Path: strings.TrimPrefix(options["device"], ":")}
	c.put(at, "v1", "PersistentVolume", volume)
	c.addClaim(claimSpec{
		Claim: Claim{Source: source, At: at, legacyName: objectName(key)},
		spec:  corev1.PersistentVolumeClaimSpec{AccessModes: modes, StorageClassName: new(""), VolumeName: volume.Name},
	})
	return name
}

func setsNFSVersion(option string) bool {
	name, _, _ := strings.Cut(option, "=")
	return slices.Contains([]string{"vers", "nfsvers", "minorversion", "v2", "v3", "v4", "v4.0", "v4.1", "v4.2"}, name)
}

// Volumes returns the names of the claims for named volumes and directories.
func (m *Manifest) Volumes() []string {
	var names []string
	for _, claim := range m.Claims {
		if claim.holdsUserData() {
			names = append(names, claim.Name)
		}
	}
	return names
}

// HasVolumesIn reports whether claims includes every claim that m.Volumes returns. claims holds the
// claim names of another project.
func (m *Manifest) HasVolumesIn(claims []string) bool {
	return !slices.ContainsFunc(m.Claims, func(c Claim) bool {
		return c.holdsUserData() && !slices.Contains(claims, c.Name) && !slices.Contains(claims, c.legacyName)
	})
}

func (c Claim) holdsUserData() bool {
	return !IsAnonymous(c.Source) && !strings.HasPrefix(c.Source, sourceFile)
}
