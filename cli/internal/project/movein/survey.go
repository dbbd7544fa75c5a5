package movein

import (
	"context"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/dockerjournal"
	"github.com/skein-dev/skein/cli/internal/project/images"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/project/movein/plan"
	"github.com/skein-dev/skein/cli/internal/project/movein/traefik"
	"github.com/skein-dev/skein/cli/internal/project/proxies"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// survey reads all that the plan needs, and changes nothing. If there is nothing to move, it prints why.
func (h *host) survey(ctx context.Context) (*plan.Input, error) {
	containers, err := h.Engine.Containers(ctx)
	if err != nil {
		return nil, err
	}
	records, err := dockerjournal.List(ctx, h.cluster)
	if err != nil {
		return nil, err
	}

	containers, err = h.WithOriginals(containers, records)
	if err != nil {
		return nil, err
	}

	in := &plan.Input{
		Node: h.Node, Records: records, Containers: containers, VolumeRoot: filepath.Join(h.Info.DockerRootDir, "volumes"),
		Images: map[string]dockerengine.Image{}, Volumes: map[string]plan.DockerVolume{}, DefaultRules: map[string]string{},
	}
	in.Networks, err = h.readNetworks(ctx)
	if err != nil {
		return nil, err
	}

	in.Sources = plan.Sources(h.Node, containers, records)
	selected, err := selectSources(h.opt, h.Node, in.Sources)
	if err != nil {
		return nil, err
	}
	selected = slices.DeleteFunc(selected, func(s *plan.Source) bool { return s.Moved(h.Node) })
	h.noteSkipped(in.Sources, selected)
	if len(selected) == 0 {
		return in, nil
	}

	in.Engine, err = h.readEngine(ctx, selected)
	if err != nil {
		return nil, err
	}
	for _, s := range selected {
		c, err := h.readCandidate(ctx, in, s)
		if err != nil {
			return nil, err
		}
		if err := h.surveyLayers(ctx, c); err != nil {
			return nil, err
		}
		in.Candidates = append(in.Candidates, c)
		for _, container := range c.Containers {
			in.DefaultRules[container.ID] = traefik.DefaultRule(container)
		}
		if err := h.readStorage(ctx, in, c); err != nil {
			return nil, err
		}
	}
	if err := h.readHostPaths(ctx, in); err != nil {
		return nil, err
	}
	if err := h.readHostSockets(ctx, in); err != nil {
		return nil, err
	}
	return in, h.readCluster(ctx, in)
}

// readNetworks returns Docker's networks by name.
func (h *host) readNetworks(ctx context.Context) (map[string]dockerengine.Network, error) {
	networks, err := h.Engine.Networks(ctx)
	byName := map[string]dockerengine.Network{}
	for _, n := range networks {
		byName[n.Name] = n
	}
	return byName, err
}

// noteSkipped names the projects that the user may expect in the plan.
func (h *host) noteSkipped(all, selected []*plan.Source) {
	everything := len(h.opt.Files) == 0 && h.opt.ProjectName == ""
	var moved []string
	for _, s := range all {
		switch {
		case s.Moved(h.Node):
			moved = append(moved, s.Name)
		case everything && !slices.Contains(selected, s):
			fmt.Fprintf(h.Session.Stderr, "note: %s is stopped, and stays in Docker; to move and start it, run \"%s\"\n", textutil.Sanitize(s.Name), textutil.Sanitize(projectCommand(s.Name)))
		}
	}

	switch {
	case len(selected) > 0:
	case len(moved) > 0:
		fmt.Fprintf(h.Session.Text(), "Nothing to do. Already moved to skein: %s\n", textutil.Sanitize(strings.Join(moved, ", ")))
	default:
		fmt.Fprintf(h.Session.Text(), "Nothing to do. Docker on %s runs no Compose project.\n", textutil.Sanitize(h.Node))
	}
}

// readCandidate loads, converts and checks the files of a project. Their errors become its problems.
func (h *host) readCandidate(ctx context.Context, in *plan.Input, s *plan.Source) (*plan.Candidate, error) {
	stored, err := live.Network(ctx, h.cluster, s.Namespace)
	if err != nil {
		return nil, err
	}

	c := &plan.Candidate{Source: s, StoredNetwork: *stored, HostGateway: readHostGateway(s.Containers)}
	c.Existing, err = listNames(ctx, h.in(s.Namespace), "deployment", "statefulset", "daemonset", "cronjob", "job", "persistentvolumeclaim")
	if err != nil {
		return nil, err
	}

	c.Description, err = describe(ctx, s, h.opt.Compose.Environ)
	nameIsTaken := s.Record == nil && len(c.Existing) > 0 // the conversion would only repeat that
	if err == nil && !nameIsTaken {
		err = h.convertCandidate(ctx, in, c)
	}
	if ctx.Err() != nil || client.IsTransient(err) {
		return nil, clierr.Join([]error{ctx.Err(), err})
	}

	if err != nil {
		for _, one := range clierr.Flatten(err) {
			f := clierr.From(one)
			c.Problems = append(c.Problems, plan.Problem{Text: causeOf(f), Hint: f.Hint})
		}
	}
	return c, nil
}

// convertCandidate converts a project with the images that Docker has.
func (h *host) convertCandidate(ctx context.Context, in *plan.Input, c *plan.Candidate) error {
	if err := applyDockerNetworks(ctx, h.cluster, in.DockerNetworks(c), true); err != nil {
		return err
	}

	conv := h.newConversion(c.Source, nil, compose.Discovery{Granted: true}, in.MovedNetwork(c))
	if err := conv.convert(ctx, h.DockerInspector(c.WithCurrentImage(), images.Inspector(conv.opt, true))); err != nil {
		return err
	}
	c.Manifest = conv.manifest.Project

	for _, note := range c.Manifest.Warnings {
		if !strings.HasPrefix(note.Text, "the external network ") { // the plan describes the networks
			c.Notes = append(c.Notes, note.String())
		}
	}

	warnings, err := conv.dryRun(ctx)
	for _, text := range warnings {
		if note := planNote(text); note != "" {
			c.Notes = append(c.Notes, note)
		}
	}
	return err
}

// planNote rewords a warning of the dry run. It omits the discovery socket, which the plan lists with its grants.
func planNote(warning string) string {
	const socket = "the discovery socket"
	_, list, isGrant := strings.Cut(warning, " are now allowed to use: ")
	access := slices.DeleteFunc(strings.Split(list, ", "), func(name string) bool { return name == socket })

	switch {
	case isGrant && len(access) > 0:
		return "the project is granted: " + strings.Join(access, ", ")
	case isGrant, strings.Contains(warning, ": "+socket+" of "):
		return ""
	default:
		return warning
	}
}

// listNames returns the objects of some kinds in the cluster's namespace, as KIND/NAME.
func listNames(ctx context.Context, cluster *client.Cluster, kinds ...string) (names []string, _ error) {
	for _, kind := range kinds {
		objects, err := live.List[struct{ Metadata metav1.ObjectMeta }](ctx, cluster, kind, "")
		if err != nil {
			return nil, err
		}
		for _, o := range objects {
			names = append(names, kind+"/"+o.Metadata.Name)
		}
	}
	return names, nil
}

// readStorage adds the images and the volumes of a candidate to in.
func (h *host) readStorage(ctx context.Context, in *plan.Input, c *plan.Candidate) error {
	var names []string
	for _, container := range c.Containers {
		image, err := h.Engine.Image(ctx, container.Image)
		if err == nil {
			in.Images[container.Image] = image
		} else if !dockerengine.IsNotFound(err) {
			return err
		}

		for _, m := range container.Mounts {
			names = append(names, m.Name)
		}
	}
	if c.Description != nil {
		for _, service := range c.Description.Services {
			for _, m := range service.Mounts {
				names = append(names, m.Volume)
			}
		}
	}

	for _, name := range names {
		if _, known := in.Volumes[name]; known || name == "" {
			continue
		}
		volume, err := h.Engine.Volume(ctx, name)
		if dockerengine.IsNotFound(err) {
			continue
		}
		if err != nil {
			return err
		}

		measured, err := measure(ctx, volume, c.Interrupted(h.Node))
		if err != nil {
			return err
		}
		findDestinations(&measured, h.Storage)
		in.Volumes[name] = measured
	}
	return nil
}

// readCluster adds the disk, the proxies and the ports of the cluster to in.
func (h *host) readCluster(ctx context.Context, in *plan.Input) (err error) {
	in.Disk = h.Storage.Disk()
	in.MirrorsByDefault = h.Storage.MirrorsByDefault
	in.Firewall, err = h.readFirewall(ctx)
	if err != nil {
		return err
	}
	in.Proxies, err = proxies.Namespaces(ctx, h.cluster)
	if err != nil {
		return err
	}

	for _, list := range []func(context.Context) ([]plan.TakenPort, error){h.servicePorts, h.routerPorts, h.programPorts} {
		ports, err := list(ctx)
		if err != nil {
			return err
		}
		in.TakenPorts = append(in.TakenPorts, ports...)
	}
	return nil
}

// servicePorts returns the ports of the Services that are published on the nodes' own addresses.
func (h *host) servicePorts(ctx context.Context) (taken []plan.TakenPort, _ error) {
	pools, err := live.ListObjects[struct{}](ctx, h.cluster, &skeinv1.GetRequest{Kind: "addresspools"})
	if err != nil || len(pools) > 0 {
		return nil, err
	}

	type service struct {
		Metadata metav1.ObjectMeta
		Spec     struct {
			Type  string
			Ports []struct {
				Port     int
				Protocol string
			}
		}
	}
	services, err := live.ListObjects[service](ctx, h.cluster, &skeinv1.GetRequest{Kind: "services", AllNamespaces: true})
	for _, s := range services {
		for _, port := range s.Spec.Ports {
			if s.Spec.Type == "LoadBalancer" {
				owner := "service/" + s.Metadata.Name + " in namespace " + s.Metadata.Namespace
				taken = append(taken, plan.TakenPort{Number: port.Port, Protocol: strings.ToLower(port.Protocol), Namespace: s.Metadata.Namespace, Owner: owner})
			}
		}
	}
	return taken, err
}

func (h *host) routerPorts(ctx context.Context) (taken []plan.TakenPort, _ error) {
	resp, err := h.cluster.ListRouters(ctx, &skeinv1.ListRoutersRequest{})
	for _, router := range resp.GetRouters() {
		for _, listener := range router.GetListeners() {
			if addr, err := netip.ParseAddrPort(listener); err == nil && addr.Addr().IsUnspecified() {
				taken = append(taken, plan.TakenPort{Number: int(addr.Port()), Protocol: "tcp", Owner: "skein's router on " + router.GetNode()})
			}
		}
	}
	return taken, err
}

// programPorts returns the ports on which programs of the other nodes listen.
func (h *host) programPorts(ctx context.Context) (taken []plan.TakenPort, _ error) {
	type node struct {
		Metadata metav1.ObjectMeta
		Status   struct {
			Addresses []struct{ Type, Address string }
		}
	}
	nodes, err := live.ListObjects[node](ctx, h.cluster, &skeinv1.GetRequest{Kind: "nodes"})

	for _, n := range nodes {
		if _, excluded := n.Metadata.Labels["node.kubernetes.io/exclude-from-external-load-balancers"]; excluded || n.Metadata.Name == h.Node {
			continue
		}
		for _, address := range n.Status.Addresses {
			var port plan.TakenPort
			_, err := fmt.Sscanf(address.Address, "%d/%s %s", &port.Number, &port.Protocol, &port.Owner)
			if err == nil && address.Type == "skein.dev/Listener" {
				port.Protocol = strings.ToLower(port.Protocol)
				port.Owner += " on " + n.Metadata.Name
				taken = append(taken, port)
			}
		}
	}
	return taken, err
}
