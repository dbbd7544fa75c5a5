package target

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/project/convert"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/projectflags"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/project/inplace"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// ConnectForClaims is like ConnectFor, for commands that take bare claim names.
func ConnectForClaims(s *cmdutil.Session, c *cli.Context, names ...string) (*client.Cluster, error) {
	claims := make([]string, 0, len(names))
	for _, name := range names {
		if IsPath(name) {
			return nil, clierr.Failed(pathHint(s, c, name), "%s is a path, but this command needs a claim", name)
		}
		if namespace, claim, qualified := strings.Cut(name, "/"); qualified { // as "volume ls" prints it
			if resource.LookupKind(namespace).Name == "PersistentVolumeClaim" {
				return nil, clierr.Failed(fmt.Sprintf("use %q", claim), "invalid claim name %q", name)
			}
			return nil, clierr.Failed(fmt.Sprintf("use %q", claim+" -n "+namespace), "invalid claim name %q", name)
		}
		claims = append(claims, "persistentvolumeclaim/"+name)
	}
	return ConnectFor(s, c, claims)
}

// IsPath reports whether an argument is a path rather than a claim. NAMESPACE/CLAIM is a common mistake,
// which has its own hint, so such an argument must exist.
func IsPath(arg string) bool {
	if strings.IndexAny(arg, "./~") == 0 || strings.HasSuffix(arg, "/") {
		return true
	}
	_, err := os.Lstat(arg)
	return err == nil && strings.ContainsAny(arg, `/\`)
}

// pathHint names the claim that stores a path of the project in the working directory, or the command that
// would move the path into one.
func pathHint(s *cmdutil.Session, c *cli.Context, name string) string {
	const fallback = `run "skein volume ls" to list claims`
	cluster, err := s.Connect(c)
	if err != nil {
		return fallback
	}
	namespace := cluster.Namespace
	if project, _ := projectflags.ProjectName(s, c); project != "" && !s.NamespaceSet { // the hint is optional
		namespace = project
	}

	placed, err := live.PlacementOf(c.Context, cluster, namespace)
	if err != nil {
		return fallback
	}
	if placed == nil {
		match, _ := projectClaimHints(s, c, cluster, name)
		return cmp.Or(match, fallback)
	}

	onNode := placed.Spec.Resolve(filepath.ToSlash(name))
	if v, converted := placed.Status.VolumeOf(onNode); converted {
		return fmt.Sprintf("use %q", v.Claim+" -n "+namespace)
	}
	if placed.Spec.Has(onNode) {
		return `the project mounts it in place; to move it into a claim, run "` + inplace.MirrorCommand(namespace, onNode) + `"`
	}
	return fallback
}

// SuggestClaim replaces the hint of a command's error if the named claim does not exist. The hint
// names the claim that the user probably meant, or the claims of the project in the working directory.
func SuggestClaim(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, err error, name string) error {
	failure := *clierr.From(err)
	if failure.Code != clierr.ExitFailed || IsPath(name) {
		return err
	}
	lookupErr := resource.Lookup(c.Context, cluster, &skeinv1.ObjectRef{Kind: "persistentvolumeclaim", Namespace: cluster.Namespace, Name: name})
	if connect.CodeOf(lookupErr) != connect.CodeNotFound {
		return err
	}

	fromServer := clierr.From(lookupErr).Hint
	if !strings.HasPrefix(fromServer, "did you mean ") && !strings.HasPrefix(fromServer, "add -n ") {
		fromServer = ""
	}
	match, overview := projectClaimHints(s, c, cluster, name)
	failure.Hint = cmp.Or(match, fromServer, overview, failure.Hint)
	return &failure
}

// projectClaimHints returns a hint with the project's claim that matches name, or else one that
// lists the project's claims. Both are empty outside a project.
func projectClaimHints(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, name string) (match, overview string) {
	namespace, err := projectflags.ProjectName(s, c)
	if err != nil || namespace == "" {
		return "", ""
	}

	scoped := *cluster // FindClaim changes the namespace
	if claim, _ := convert.FindClaim(c.Context, projectflags.Parse(s, c), &scoped, name); claim != nil && claim.Name != name {
		return fmt.Sprintf("the Compose file's %s is the claim %s in namespace %s", name, claim.Name, scoped.Namespace), ""
	}

	resp, err := cluster.Get(c.Context, &skeinv1.GetRequest{Kind: "persistentvolumeclaims", Namespace: namespace})
	if err != nil {
		return "", ""
	}
	var claims []string
	for _, row := range resp.GetTable().GetRows() {
		_, claim, _ := strings.Cut(row.GetKey(), "/")
		claims = append(claims, claim)
	}

	switch near := textutil.Nearest(name, claims); near {
	case "":
		return "", fmt.Sprintf("the project in this directory uses namespace %s; its claims are: %s", namespace, textutil.OrNone(strings.Join(claims, ", ")))
	case name:
		return "add -n " + namespace + " to use the one in that namespace", ""
	default:
		return fmt.Sprintf("did you mean %s in namespace %s?", near, namespace), ""
	}
}
