package volume

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/projectflags"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// convertNamespace implements "volume mirror --all".
func convertNamespace(s *cmdutil.Session, c *cli.Context) error {
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	conv, err := newConverter(s, c, cluster)
	if err != nil {
		return err
	}

	volumes, err := claimedVolumesOrProject(s, c, cluster)
	if err != nil {
		return err
	}
	if len(volumes) == 0 {
		fmt.Fprintln(s.Stderr, "no volumes in namespace", textutil.Sanitize(cluster.Namespace))
		s.NoteMissingNamespace(c, cluster.Namespace)
		return nil
	}
	return conv.convertListed(c.Context, cluster, volumes)
}

// convertCluster implements "volume mirror --all -A". It converts one namespace after another.
func convertCluster(s *cmdutil.Session, c *cli.Context) error {
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	conv, err := newConverter(s, c, cluster)
	if err != nil {
		return err
	}

	cluster.Namespace = ""
	volumes, err := claimedVolumes(c.Context, cluster)
	if err != nil {
		return err
	}
	if len(volumes) == 0 {
		fmt.Fprintln(s.Stderr, "no volumes")
		return nil
	}
	byNamespace := map[string][]*skeinv1.VolumeInfo{}
	for _, v := range volumes {
		byNamespace[v.GetNamespace()] = append(byNamespace[v.GetNamespace()], v)
	}

	var errs []error
	for i, namespace := range slices.Sorted(maps.Keys(byNamespace)) {
		if c.Err() != nil || slices.ContainsFunc(errs, affectsAllClaims) {
			errs = append(errs, notStarted(c.Context, len(byNamespace)-i, len(byNamespace), "namespaces"))
			break
		}

		cluster.Namespace = namespace
		conv.namespace = namespace
		if err := conv.convertListed(c.Context, cluster, byNamespace[namespace]); err != nil {
			errs = append(errs, clierr.Flatten(err)...)
		}
	}
	return clierr.Join(errs)
}

// convertListed converts the volumes of the client's namespace, except those of excluded claims.
func (conv *converter) convertListed(ctx context.Context, cluster *client.Cluster, volumes []*skeinv1.VolumeInfo) error {
	claims, err := cluster.Get(ctx, &skeinv1.GetRequest{
		Kind: "persistentvolumeclaim", Namespace: cluster.Namespace, Format: skeinv1.Format_FORMAT_JSON,
	})
	if err != nil {
		return err
	}
	excluded, err := excludedClaims(claims.GetDocument(), conv.mirrored)
	if err != nil {
		return err
	}
	return conv.convertAll(ctx, volumes, excluded)
}

// claimedVolumesOrProject lists the volumes of the namespace's claims. If there are none, it switches
// to the project in the working directory, as commands do for a claim that they cannot find.
func claimedVolumesOrProject(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster) ([]*skeinv1.VolumeInfo, error) {
	volumes, err := claimedVolumes(c.Context, cluster)
	if err != nil || len(volumes) > 0 {
		return volumes, err
	}

	name, err := projectflags.ProjectName(s, c)
	if err != nil || name == "" {
		return nil, err
	}
	cluster.Namespace = name
	return claimedVolumes(c.Context, cluster)
}

// claimedVolumes returns an entry for each claim of the namespace.
func claimedVolumes(ctx context.Context, cluster *client.Cluster) ([]*skeinv1.VolumeInfo, error) {
	list, err := cluster.ListVolumes(ctx, &skeinv1.ListVolumesRequest{Namespace: cluster.Namespace})
	unclaimed := func(v *skeinv1.VolumeInfo) bool {
		return v.GetKeptUntil() > 0 || v.GetRemoving() || v.GetPhase() == "Released"
	}
	return slices.DeleteFunc(list.GetVolumes(), unclaimed), err
}

// annotationMirrored is "false" on a claim that declines the cluster's default.
const annotationMirrored = "skein.dev/mirrored"

// excludedClaims returns the claims in a JSON list that must not be converted, each with the reason.
func excludedClaims(document []byte, toMirrored bool) (map[string]string, error) {
	var list struct {
		Items []struct {
			Metadata struct {
				Name            string
				Annotations     map[string]string
				OwnerReferences []struct {
					Kind       string
					Controller bool
				}
			}
		}
	}
	if err := json.Unmarshal(document, &list); err != nil {
		return nil, fmt.Errorf("decode claims: %w", err)
	}

	excluded := map[string]string{}
	for _, claim := range list.Items {
		meta := claim.Metadata
		if toMirrored && meta.Annotations[annotationMirrored] == "false" {
			excluded[meta.Name] = "it is marked as not mirrored; name it to convert it anyway"
		}
		for _, owner := range meta.OwnerReferences {
			if owner.Controller && owner.Kind == "Pod" {
				excluded[meta.Name] = "it is deleted with its Pod"
			}
		}
	}
	return excluded, nil
}

// convertAll converts one group of volumes after another, so that the Pods of a namespace are not all
// down at once. It continues after a failure, unless the remaining groups would fail in the same way.
func (conv *converter) convertAll(ctx context.Context, volumes []*skeinv1.VolumeInfo, excluded map[string]string) error {
	pending := conv.selectVolumes(volumes, excluded)

	var errs []error
	started := 0
	for _, claims := range groupByPods(pending) {
		if ctx.Err() != nil || slices.ContainsFunc(errs, affectsAllClaims) {
			break
		}

		started += len(claims)
		for _, err := range conv.convert(ctx, claims) {
			if err != nil {
				errs = append(errs, clierr.ForObject(err, len(pending) > 1 || conv.namespace != ""))
			}
		}
	}

	if started < len(pending) {
		errs = append(errs, notStarted(ctx, len(pending)-started, len(pending), "conversions"))
	}
	return clierr.Join(errs)
}

// notStarted returns the error for the work that a command has left undone.
func notStarted(ctx context.Context, left, total int, noun string) error {
	code := clierr.ExitFailed
	if ctx.Err() != nil {
		code = clierr.ExitCanceled
	}
	return &clierr.Failure{
		Message: fmt.Sprintf("%d of %d %s were not started", left, total, noun),
		Hint:    "run the same command again",
		Code:    code,
	}
}

func affectsAllClaims(err error) bool { return clierr.From(err).Code == clierr.ExitNoLeader }

// selectVolumes returns the volumes to convert, and prints a line about each of the others.
func (conv *converter) selectVolumes(volumes []*skeinv1.VolumeInfo, excluded map[string]string) (pending []*skeinv1.VolumeInfo) {
	for _, v := range volumes {
		mirrored := v.GetMirror() != nil
		converting := v.GetConverting() // the request cancels a conversion in the other direction

		switch obstacle := cmp.Or(conversionObstacle(v), excluded[v.GetClaim()]); {
		case mirrored == conv.mirrored && !converting && v.GetVolume() != "":
			conv.printResult(v.GetClaim())
		case obstacle != "":
			fmt.Fprintf(conv.session.Stderr, "skipped %s: %s\n", conv.subject(v.GetClaim()), obstacle)
		default:
			pending = append(pending, v)
		}
	}
	return pending
}

// conversionObstacle returns why a volume is not a candidate for a conversion, or "". The leader
// reports the obstacles that the user has to fix, such as a lack of space.
func conversionObstacle(v *skeinv1.VolumeInfo) string {
	switch {
	case v.GetPhase() == "Terminating":
		return "it is being deleted"
	case v.GetVolume() == "":
		return "it has no volume yet"
	case !v.GetMine():
		return "its volume is not a built-in one"
	}
	return ""
}

// groupByPods returns the claims of volumes in groups that share Pods, directly or through other
// claims.
func groupByPods(volumes []*skeinv1.VolumeInfo) (groups [][]string) {
	rest := slices.Clone(volumes)
	for len(rest) > 0 {
		var claims, pods []string
		isPodOfGroup := func(pod string) bool { return slices.Contains(pods, pod) }
		sharesPod := func(v *skeinv1.VolumeInfo) bool { return slices.ContainsFunc(v.GetPods(), isPodOfGroup) }

		for i := 0; i >= 0; i = slices.IndexFunc(rest, sharesPod) {
			claims = append(claims, rest[i].GetClaim())
			pods = append(pods, rest[i].GetPods()...)
			rest = slices.Delete(rest, i, i+1)
		}
		groups = append(groups, claims)
	}
	return groups
}
