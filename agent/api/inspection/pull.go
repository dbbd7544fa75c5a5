package inspection

import (
	"context"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// maxSpareNodes limits the nodes that get an image only because a Pod might be placed there. Any other
// node can copy it from them.
const maxSpareNodes = 4

// maxPullCalls limits the calls to a node that does not respond. If the node has just rebooted, the first
// call can use a connection from before, which takes seconds to fail.
const maxPullCalls = 3

// A pullTarget is a node with the images that it needs, or with those that it may need.
type pullTarget struct {
	node  string
	spare bool
}

type pullPlan map[pullTarget][]*skeinv1.NeededImage

func (p pullPlan) add(nodes []string, spare bool, images []*skeinv1.NeededImage) {
	for _, node := range nodes {
		target := pullTarget{node, spare}
		for _, image := range images {
			if !slices.ContainsFunc(p[target], func(other *skeinv1.NeededImage) bool { return proto.Equal(other, image) }) {
				p[target] = append(p[target], image)
			}
		}
	}
}

// Pull prepares the images of the workloads, and those of the running Pods, which also restart. The
// failure of a spare node does not count, because it may have another platform or a full disk.
func (s *Server) Pull(ctx context.Context, namespace string, workloads []object.Object) error {
	plan, err := s.planPulls(namespace, workloads)
	if err != nil {
		return err
	}

	group, pullCtx := errgroup.WithContext(ctx)
	for target, images := range plan {
		group.Go(func() error {
			err := s.pullOn(pullCtx, target.node, &skeinv1.PrepareImagesRequest{Namespace: namespace, Images: images})
			if err != nil && target.spare {
				s.Log.Debug("cannot prepare a spare node for a trial", "namespace", namespace, "err", err)
				return nil
			}
			return err
		})
	}
	return group.Wait()
}

func (s *Server) pullOn(ctx context.Context, node string, req *skeinv1.PrepareImagesRequest) error {
	response, err := s.prepareImages(ctx, node, req)
	switch {
	case err != nil && ctx.Err() != nil:
		return fmt.Errorf("node %s did not finish in time", node)
	case err != nil:
		return s.nodeError(node, err)
	case response.GetProblem() != "":
		return fmt.Errorf("node %s: %s", node, response.GetProblem())
	}
	return nil
}

// prepareImages calls a node, and repeats the call if the node does not respond.
func (s *Server) prepareImages(ctx context.Context, node string, req *skeinv1.PrepareImagesRequest) (*skeinv1.PrepareImagesResponse, error) {
	for calls := 1; ; calls++ {
		response, err := s.node(node).PrepareImages(ctx, req)
		if !s.isUnreachable(node, err) || ctx.Err() != nil || calls == maxPullCalls {
			return response, err
		}
	}
}

func (s *Server) planPulls(namespace string, workloads []object.Object) (pullPlan, error) {
	running, err := s.runningPods(namespace)
	if err != nil {
		return nil, err
	}

	pods := slices.Clone(running)
	for _, w := range workloads {
		template, _ := object.PodTemplateOf(w)
		pod := &corev1.Pod{ObjectMeta: *template.Meta.DeepCopy(), Spec: *template.Spec.DeepCopy()}
		pod.Namespace = namespace
		store.ApplyAccount(s.Cfg.Consensus.Store(), s.Store.Authorizer(), pod, w)
		pods = append(pods, pod)
	}

	plan := pullPlan{}
	for _, pod := range pods {
		images, err := s.imagesOf(pod)
		if err != nil {
			return nil, err
		}
		needed, spare := s.nodesOf(pod, running)
		if len(needed) == 0 && pod.Status.Phase == corev1.PodRunning {
			return nil, fmt.Errorf("service %s could not start again, because node %s does not accept its Pods", serviceOf(pod), pod.Spec.NodeName)
		}
		plan.add(needed, false, images)
		plan.add(spare, true, images)
	}
	return plan, nil
}

// nodesOf returns the nodes that are expected to run a service, and some others that may.
func (s *Server) nodesOf(pod *corev1.Pod, running []*corev1.Pod) (needed, spare []string) {
	var preferred []string
	for _, other := range running {
		preferred = append(preferred, other.Spec.NodeName)
		if serviceOf(other) == serviceOf(pod) {
			needed = append(needed, other.Spec.NodeName)
		}
	}

	suitable := s.NodesFor(&pod.Spec)
	candidates := slices.Concat(s.nextNode(pod), preferred, suitable)
	if owner, mirrors := s.dataNodes(pod); owner != "" {
		if !slices.Contains(suitable, owner) {
			return nil, nil
		}
		needed = append(needed, owner)
		candidates = mirrors
	}

	needed = slices.DeleteFunc(needed, func(node string) bool { return !slices.Contains(suitable, node) })
	for _, node := range candidates {
		switch {
		case len(spare) == maxSpareNodes:
			return needed, spare
		case !slices.Contains(suitable, node), slices.Contains(needed, node), slices.Contains(spare, node):
		case len(needed) == 0:
			needed = append(needed, node)
		default:
			spare = append(spare, node)
		}
	}
	return needed, spare
}

// nextNode returns the node that the scheduler would choose now, if any.
func (s *Server) nextNode(pod *corev1.Pod) []string {
	choices, err := s.Cfg.Simulate([][]*corev1.Pod{{pod}}, make([]scheduling.Claim, 1))
	if err != nil || choices[0].Node == "" {
		return nil
	}
	return []string{choices[0].Node}
}

// dataNodes returns the node to which a Pod's claims tie it, and the nodes with their mirrors.
func (s *Server) dataNodes(pod *corev1.Pod) (owner string, mirrors []string) {
	for _, claim := range core.Claims(pod) {
		volume := s.VolumeOf(pod.Namespace, claim)
		if volume == nil || storage.VolumeNode(volume) == "" {
			continue
		}

		owner = storage.VolumeNode(volume)
		if mirror := s.VolumeState(volume).Mirror; mirror != nil {
			for _, member := range mirror.Members {
				mirrors = append(mirrors, member.Node)
			}
		}
	}
	return owner, mirrors
}

func (s *Server) imagesOf(pod *corev1.Pod) (images []*skeinv1.NeededImage, _ error) {
	keys, err := s.pullKeys(pod)
	if err != nil {
		return nil, err
	}

	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		policy := c.ImagePullPolicy
		if policy == corev1.PullAlways && pod.Status.Phase == corev1.PodRunning {
			policy = corev1.PullIfNotPresent // its tag may have been deleted since
		}
		images = append(images, &skeinv1.NeededImage{Reference: c.Image, Digest: object.PinnedImage(pod, c.Name), PullPolicy: string(policy), Keys: keys})
	}
	return images, nil
}

// pullKeys returns the credentials in a Pod's pull Secrets. Like a node, it skips the unusable ones.
func (s *Server) pullKeys(pod *corev1.Pod) (keys [][]byte, _ error) {
	fields := map[corev1.SecretType]string{
		corev1.SecretTypeDockerConfigJson: corev1.DockerConfigJsonKey, corev1.SecretTypeDockercfg: corev1.DockerConfigKey,
	}
	for _, ref := range pod.Spec.ImagePullSecrets {
		row, exists := s.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindSecret, Namespace: pod.Namespace, Name: ref.Name})
		if !exists {
			continue
		}
		secret, err := object.OpenSecret(row, s.Cfg.Sealer)
		if err != nil {
			return nil, fmt.Errorf("read secret %s: %w", ref.Name, err)
		}
		if field, usable := fields[secret.Type]; usable {
			keys = append(keys, secret.Data[field])
		}
	}
	return keys, nil
}
