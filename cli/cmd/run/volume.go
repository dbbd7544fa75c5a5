package run

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/cli/internal/apifields"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/projectflags"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/spec"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func volumeFlag() cli.Flag {
	return &cli.StringSliceFlag{Name: "volume", Aliases: []string{"v"}, Usage: "mount a PersistentVolumeClaim as `NAME:PATH[:ro][,size=10Gi][,shared][,mirrored]`, creating it if needed; may be repeated"}
}

func parseVolumes(texts []string) ([]spec.MountedVolume, error) {
	var out []spec.MountedVolume
	mounted := map[string]bool{}
	for _, text := range texts {
		v, err := spec.ParseVolume(text)
		if err != nil {
			return nil, err
		}
		if mounted[v.Path] {
			return nil, clierr.Usage("", "--volume %q: another volume is already mounted at %s", text, v.Path)
		}
		mounted[v.Path] = true
		out = append(out, v)

		mirrored := slices.ContainsFunc(out, func(other spec.MountedVolume) bool { return other.Claim == v.Claim && other.Mirrored })
		directory := slices.ContainsFunc(out, func(other spec.MountedVolume) bool { return other.Claim == v.Claim && other.Directory })
		if mirrored && directory {
			return nil, clierr.Usage("", "--volume %q: %s has both mirrored and mirrored=false", text, v.Claim)
		}
	}
	return out, nil
}

// strategyFor returns the Recreate strategy if two Pods must not use a volume at the same time, and
// otherwise "".
func strategyFor(volumes []spec.MountedVolume) appsv1.DeploymentStrategyType {
	for _, v := range volumes {
		if !v.Shared && !v.ReadOnly {
			return appsv1.RecreateDeploymentStrategyType
		}
	}
	return ""
}

// sharedAnnotation declares that several replicas are meant to write to a claim.
const sharedAnnotation = "volume.skein.dev/shared"

// The annotations that select the kind of a claim's new volume.
const (
	mirroredAnnotation = "skein.dev/mirrored" // "false" declines the cluster's default
	thinAnnotation     = "skein.dev/thin"
)

// claims returns manifests for the claims that do not exist yet. If thin is true, a mirrored volume
// without a size is not reserved in full.
func claims(volumes []spec.MountedVolume, namespace string, existing map[string]bool, thin bool) ([][]byte, error) {
	var out [][]byte
	sizes := map[string]string{}
	shared := map[string]bool{}
	for _, v := range volumes {
		shared[v.Claim] = shared[v.Claim] || v.Shared
		if v.Size != "" {
			sizes[v.Claim] = v.Size
		}
	}
	seen := map[string]bool{}
	for _, v := range volumes {
		if existing[v.Claim] || seen[v.Claim] {
			continue
		}
		seen[v.Claim] = true
		claim := corev1.PersistentVolumeClaim{
			TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "PersistentVolumeClaim"},
			ObjectMeta: metav1.ObjectMeta{Name: v.Claim, Namespace: namespace},
		}
		claim.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOncePod}
		if shared[v.Claim] {
			claim.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
		}
		claim.Annotations = map[string]string{}
		if slices.ContainsFunc(volumes, func(other spec.MountedVolume) bool { return other.Claim == v.Claim && other.Shared && !other.ReadOnly }) {
			claim.Annotations[sharedAnnotation] = "true"
		}
		if slices.ContainsFunc(volumes, func(other spec.MountedVolume) bool { return other.Claim == v.Claim && other.Directory }) {
			claim.Annotations[mirroredAnnotation] = "false"
		}
		if slices.ContainsFunc(volumes, func(other spec.MountedVolume) bool { return other.Claim == v.Claim && other.Mirrored }) {
			claim.Spec.StorageClassName = new("mirrored")
			if thin && sizes[v.Claim] == "" {
				claim.Annotations[thinAnnotation] = "true"
			}
		}
		size := sizes[v.Claim]
		if size == "" {
			size = spec.DefaultClaimSize
		}
		claim.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: apifields.Quantity(size)}
		document, err := spec.Marshal(claim)
		if err != nil {
			return nil, err
		}
		out = append(out, document)
	}
	return out, nil
}

// runVolumes parses the --volume flags. It rejects flags that would make several Pods write to the
// same unshared volume.
func runVolumes(c *cli.Context) ([]spec.MountedVolume, error) {
	volumes, err := parseVolumes(c.StringSlice("volume"))
	if err != nil {
		return nil, err
	}
	if c.Int("replicas") > 1 && strategyFor(volumes) != "" {
		return nil, clierr.Usage("to give each Pod its own volume, use a StatefulSet with volumeClaimTemplates; to share "+
			"the files on one node, add \",shared\" to --volume",
			"--replicas %d: the Pods would write to the same volume", c.Int("replicas"))
	}
	return volumes, nil
}

// existingClaims reports which of the volumes' claims already exist. Existing claims are reused.
func existingClaims(cluster *client.Cluster, c *cli.Context, volumes []spec.MountedVolume) (map[string]bool, error) {
	existing := map[string]bool{}
	for _, v := range volumes {
		_, err := cluster.Get(c.Context, &skeinv1.GetRequest{Kind: "persistentvolumeclaims", Namespace: cluster.Namespace, Name: v.Claim})
		var connectErr *connect.Error
		switch {
		case err == nil:
			existing[v.Claim] = true
		case !errors.As(err, &connectErr) || connectErr.Code() != connect.CodeNotFound:
			return nil, err
		}
	}
	return existing, nil
}

// withClaims prepends manifests for the missing claims to workload. It also calls shareClaim for
// each existing claim that is mounted with the "shared" option.
func withClaims(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, volumes []spec.MountedVolume, workload []byte) ([]byte, error) {
	existing, err := existingClaims(cluster, c, volumes)
	if err != nil {
		return nil, err
	}
	for _, v := range volumes {
		if (v.Mirrored || v.Directory) && existing[v.Claim] {
			if err := checkKind(c, cluster, v); err != nil {
				return nil, err
			}
		}
	}

	for _, v := range volumes {
		if v.Shared && existing[v.Claim] {
			if err := shareClaim(s, c, cluster, v.Claim); err != nil {
				return nil, err
			}
		}
	}
	warnProjectClaims(s, c, cluster, volumes, existing)
	documents, err := claims(volumes, c.String("namespace"), existing, true)
	return bytes.Join(append(documents, workload), []byte("\n---\n")), err
}

// warnProjectClaims warns if a new claim has the name of one in the working directory's Compose
// project. Other commands find the project's claim without -n, so the user probably means that one.
func warnProjectClaims(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, volumes []spec.MountedVolume, existing map[string]bool) {
	for _, name := range slices.Compact(newClaimNames(volumes, existing)) {
		namespace, err := projectflags.ProjectName(s, c) // commands that need the Compose file report its errors
		if err != nil || namespace == "" || namespace == cluster.Namespace {
			return
		}
		if resource.Exists(c.Context, cluster, &skeinv1.ObjectRef{Kind: "persistentvolumeclaim", Namespace: namespace, Name: name}) {
			s.Warn([]string{fmt.Sprintf("--volume %s is a new, empty claim in namespace %s; to mount the project's volume, add -n %s", name, cluster.Namespace, namespace)})
		}
	}
}

// newClaimNames returns the sorted names of the claims that do not exist yet.
func newClaimNames(volumes []spec.MountedVolume, existing map[string]bool) (names []string) {
	for _, v := range volumes {
		if !existing[v.Claim] {
			names = append(names, v.Claim)
		}
	}
	slices.Sort(names)
	return names
}

// checkKind returns an error unless an existing claim has, or will get, the kind of volume that the
// flag requests.
func checkKind(c *cli.Context, cluster *client.Cluster, want spec.MountedVolume) error {
	name := want.Claim
	list, err := cluster.ListVolumes(c.Context, &skeinv1.ListVolumesRequest{Namespace: cluster.Namespace, Claims: []string{name}})
	if err != nil {
		return err
	}
	for _, v := range list.GetVolumes() {
		switch mirrored := v.GetMirror() != nil; {
		case v.GetKeptUntil() != 0:
		case want.Mirrored && !mirrored:
			return clierr.Failed(fmt.Sprintf(`convert it with "skein volume mirror %s -n %s", or use another name`, name, cluster.Namespace),
				"persistentvolumeclaim %q already exists and is not mirrored", name)
		case want.Directory && mirrored:
			return clierr.Failed(fmt.Sprintf(`convert it with "skein volume mirror %s -n %s --off", or use another name`, name, cluster.Namespace),
				"persistentvolumeclaim %q already exists and is mirrored", name)
		}
	}
	return nil
}

// shareClaim changes a claim from ReadWriteOncePod to ReadWriteOnce.
func shareClaim(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, name string) error {
	ref := &skeinv1.ObjectRef{Kind: "persistentvolumeclaim", Namespace: cluster.Namespace, Name: name}
	claim, _, err := resource.Read(c.Context, cluster, ref)
	if modes, _ := output.Field(claim, "spec", "accessModes").([]any); err != nil || !slices.Equal(modes, []any{"ReadWriteOncePod"}) {
		return err
	}
	request := &skeinv1.PatchRequest{Object: ref, MergePatch: []byte(`{"spec":{"accessModes":["ReadWriteOnce"]}}`)}
	if c.Bool("dry-run") {
		request = &skeinv1.PatchRequest{Object: ref, DryRun: request}
	}
	if _, err := cluster.Patch(c.Context, request); err != nil {
		return err
	}
	fmt.Fprintf(s.Stderr, "%s was limited to one Pod at a time and is now shared%s\n", textutil.Sanitize(resource.FormatRef(ref)), cmdutil.DryRunNote(c))
	return nil
}

// printWithClaims prints the manifests that run would send if none of the claims existed. It does not
// ask for thin volumes, because the output may be applied to any release.
func printWithClaims(s *cmdutil.Session, c *cli.Context, volumes []spec.MountedVolume, workload []byte, format string) error {
	documents, err := claims(volumes, c.String("namespace"), nil, false)
	if err != nil {
		return err
	}

	documents = append(documents, workload)
	if format == "json" && len(documents) > 1 {
		list := []byte(`{"apiVersion":"v1","kind":"List","items":[`)
		return manifest.Print(s, c, append(append(list, bytes.Join(documents, []byte(","))...), "]}"...), format)
	}
	for i, document := range documents {
		if i > 0 {
			fmt.Fprintln(s.Stdout, "---")
		}
		if err := manifest.Print(s, c, document, format); err != nil {
			return err
		}
	}
	return nil
}
