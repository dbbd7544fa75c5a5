package moveout

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/handover"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A plan is the move of one project.
type plan struct {
	*state
	input   compose.Options
	place   compose.DockerPlace
	project *compose.DockerProject
	// obstacle is why Compose cannot create containers, or nil. If it is set, project describes the old ones.
	obstacle *clierr.Failure

	members  []member
	images   []*handover.Export
	volumes  []volume
	inPlace  []string // the host paths that both sides mount
	warnings []string
}

// A member is a service that Docker gets.
type member struct {
	*compose.DescribedService
	live     *service // nil if the project is down
	replicas int      // 0 if it stays stopped

	image        *handover.Export
	imageVolumes []string
}

func (p *plan) warn(format string, args ...any) {
	p.warnings = append(p.warnings, fmt.Sprintf(format, args...))
}

// edited returns the error for a difference with which Docker would run another program, or miss data.
func (p *plan) edited(format string, args ...any) error {
	if p.obstacle != nil {
		return clierr.Failed(p.obstacle.Hint, "%s, and Docker's old containers do not fit: %s", p.obstacle.Message, fmt.Sprintf(format, args...))
	}
	return clierr.Failed(`undo the edit, or run "skein apply" for the project first`,
		"%s does not describe what skein runs: %s", p.project.Files[0], fmt.Sprintf(format, args...))
}

func (c *command) plan(ctx context.Context, s *state) (*plan, error) {
	if s.placement != nil && s.placement.Status.Move.Active() {
		return nil, clierr.Failed(`try again when it has ended; "skein status" shows its progress`, "a path of project %s is being moved into or out of a volume", s.namespace)
	}

	p := &plan{state: s}
	if err := c.describe(ctx, p); err != nil {
		return nil, err
	}
	if err := p.planMembers(); err != nil {
		return nil, err
	}
	if err := c.planImages(ctx, p); err != nil {
		return nil, err
	}
	if err := p.planVolumes(c.Node); err != nil {
		return nil, err
	}
	if err := c.planLocal(p); err != nil {
		return nil, err
	}
	if err := c.checkDocker(ctx, p); err != nil {
		return nil, err
	}
	if err := c.checkNeighbors(p); err != nil {
		return nil, err
	}

	if p.obstacle == nil && len(p.services) > 0 {
		if changed := c.edits(ctx, p); len(changed) > 0 {
			p.warn("the Compose files differ from what skein runs in %s; Docker runs what the files say", strings.Join(changed, ", "))
		}
	}
	c.warnAboutLayers(p)
	if p.hasIngress {
		p.warn("skein's router stops serving the project's host names; Docker serves only its published ports")
	}
	return p, ctx.Err()
}

// runningBefore returns the number of containers of a service that Docker ran before the move in.
func (p *plan) runningBefore(service string) (count int) {
	for _, c := range p.record.Containers {
		if c.Service == service && c.Running {
			count++
		}
	}
	return count
}

func (p *plan) planMembers() error {
	for i := range p.project.Services {
		described := &p.project.Services[i]
		m := member{DescribedService: described, live: p.service(described.Name), replicas: described.Replicas}
		switch isDown := len(p.services) == 0; {
		case m.live != nil && m.live.scheduled, isDown && described.Scheduled:
			p.warn("service %s no longer runs, because Docker has no schedules", m.Name)
			continue
		case m.live != nil && m.live.replicas == 0 && described.NeedsDocker(): // the move in has left it stopped
			m.replicas = p.runningBefore(m.Name)
		case m.live != nil:
			m.replicas = m.live.replicas
		case described.Inactive:
			continue
		case !isDown:
			p.warn("service %s is not started, because skein does not run it", m.Name)
			continue
		}

		isBuilt := strings.EqualFold(m.Image, p.project.Name+"-"+m.Name)
		if m.live != nil && !isBuilt && compose.NormalizeImage(m.Image) != compose.NormalizeImage(m.live.image) {
			return p.edited("service %s has image %s instead of %s", m.Name, m.Image, m.live.image)
		}
		p.members = append(p.members, m)
	}

	for _, s := range p.services {
		isDescribed := slices.ContainsFunc(p.project.Services, func(d compose.DescribedService) bool { return compose.Namespace(d.Name) == s.name })
		if !isDescribed && !s.scheduled {
			return p.edited("service %s is missing", s.name)
		}
	}
	if len(p.members) == 0 {
		return p.edited("it has no active service")
	}
	return nil
}

func (c *command) planImages(ctx context.Context, p *plan) error {
	cluster := handover.In(c.cluster, p.namespace)
	for i := range p.members {
		m := &p.members[i]
		export := &handover.Export{Reference: m.Image, Tag: compose.NormalizeImage(m.Image)}
		if m.live != nil {
			export.Reference = m.live.image
			export.Digest = m.live.digest
		}

		// Without a Pod, this gives the digest that the project last ran.
		inspected, err := cluster.InspectImage(ctx, &skeinv1.InspectImageRequest{Reference: export.Reference, Namespace: p.namespace, DryRun: true})
		if export.Digest == "" {
			if err != nil {
				return err
			}
			export.Digest = inspected.GetDigest()
		}
		m.imageVolumes = inspected.GetConfig().GetVolumes()

		if i := slices.IndexFunc(p.images, func(e *handover.Export) bool { return e.Tag == export.Tag }); i >= 0 {
			m.image = p.images[i]
			if m.image.Digest != export.Digest {
				return clierr.Failed(`run "skein apply" for the project first`, "the services of project %s run different versions of %s", p.namespace, export.Tag)
			}
			continue
		}
		if _, err := c.Locate(ctx, cluster, export); err != nil {
			return err
		}
		m.image = export
		p.images = append(p.images, export)
	}
	return nil
}

// checkDocker compares a plan with Docker's containers and volumes.
func (c *command) checkDocker(ctx context.Context, p *plan) error {
	containers, err := c.Engine.Containers(ctx)
	if err != nil {
		return err
	}
	if err := p.checkContainers(containers); err != nil {
		return err
	}
	c.warnSharedTags(p, containers)

	for i := range p.volumes {
		if err := c.checkVolume(ctx, p, &p.volumes[i]); err != nil {
			return err
		}
	}
	p.dropSkipped()
	return nil
}

func (p *plan) dropSkipped() {
	p.volumes = slices.DeleteFunc(p.volumes, func(v volume) bool { return v.skipped })
}

func (p *plan) checkContainers(containers []dockerengine.Container) error {
	for _, c := range containers {
		check := p.checkOtherContainer
		if dockerengine.Project(c) == p.project.Name {
			check = p.checkOwnContainer
		}
		if err := check(c); err != nil {
			return err
		}
	}
	return nil
}

func (p *plan) member(service string) *member {
	if i := slices.IndexFunc(p.members, func(m member) bool { return m.Name == service }); i >= 0 {
		return &p.members[i]
	}
	return nil
}

func (p *plan) checkOwnContainer(c dockerengine.Container) error {
	if c.State.Running {
		return clierr.Failed(`if its data is not needed, run "docker compose -p `+p.project.Name+` stop"`,
			"Docker already runs a project %s, whose container %s could have newer data than skein", p.project.Name, c.Name)
	}

	m := p.member(dockerengine.Service(c))
	if p.obstacle != nil && m != nil && !dockerengine.IsOneOff(c) && c.Image != m.image.InDocker {
		return p.edited("skein has changed the image of service %s", m.Name)
	}
	return nil
}

func (p *plan) checkOtherContainer(c dockerengine.Container) error {
	if !c.State.Running {
		return nil
	}

	for _, v := range p.volumes {
		isDisturbed := func(m dockerengine.Mount) bool { return v.isMountedBy(m) && !v.keepsReading(m) }
		if slices.ContainsFunc(c.Mounts, isDisturbed) {
			return clierr.Failed(`run "docker stop `+c.Name+`" first`, "container %s uses %s, which the move would replace", c.Name, v.destination())
		}
	}
	return nil
}

func (c *command) checkVolume(ctx context.Context, p *plan, v *volume) error {
	if v.Name == "" {
		return nil
	}
	found, err := c.Engine.Volume(ctx, v.Name)
	if dockerengine.IsNotFound(err) {
		return nil
	}
	if err != nil {
		return err
	}

	wasImported := slices.ContainsFunc(p.record.Volumes, func(old dockerproject.Volume) bool { return old.Claim == v.Claim })
	if v.unused && !wasImported {
		v.skipped = true
		p.warn("volume %s is not written, because no service in skein uses it, and Docker has its own %s", v.Claim, v.Name)
		return nil
	}
	if found.Driver != "local" || found.Options["device"] != "" {
		return clierr.Failed("remove that volume, so that the move creates an ordinary one", "Docker's volume %s is not stored in Docker's own directory", v.Name)
	}
	return nil
}
