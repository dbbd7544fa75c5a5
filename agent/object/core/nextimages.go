package core

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

// AnnotationNextImages is set by the leader on a Pod that must stop before its successor starts.
// It asks the Pod's node to pull the successor's images. See [NextImages].
const AnnotationNextImages = "skein.dev/next-images"

// Reasons of the condition with which a node answers [AnnotationNextImages]. After a failure, the
// reason is that of a container whose image cannot be pulled.
const (
	ReasonPulling = "Pulling"
	ReasonPulled  = "Pulled"
)

// NextImages is the value of [AnnotationNextImages].
type NextImages struct {
	Revision string      `json:"revision"` // name of the successor's Revision
	Images   []NextImage `json:"images"`
	// Secrets are the successor's image pull secrets. The Pod's node may read them.
	Secrets []corev1.LocalObjectReference `json:"secrets,omitempty"`
}

// A NextImage is an image of a Pod's successor.
type NextImage struct {
	Image  string            `json:"image"`
	Digest string            `json:"digest,omitempty"` // empty if the node resolves the tag
	Policy corev1.PullPolicy `json:"policy,omitempty"`
}

// NextImagesOf returns the images that a Pod's node is asked to pull, or nil.
func NextImagesOf(p *corev1.Pod) *NextImages {
	return kind.JSONAnnotation[NextImages](p, AnnotationNextImages)
}

const nextImagesPrefix = AnnotationNextImages + "-"

// Condition returns the type of the Pod condition that answers the request. The type includes a
// hash of the request, so that a late answer is never mistaken for the answer to a newer request.
func (n *NextImages) Condition() corev1.PodConditionType {
	sum := sha256.Sum256([]byte(kind.EncodeAnnotation(n)))
	return corev1.PodConditionType(nextImagesPrefix + hex.EncodeToString(sum[:5]))
}

// IsNextImagesCondition reports whether t is the result of [NextImages.Condition].
func IsNextImagesCondition(t corev1.PodConditionType) bool {
	return strings.HasPrefix(string(t), nextImagesPrefix)
}

// A NextPull is the state of a request to pull the images of a Pod's successor.
type NextPull struct {
	NextImages
	Node string
	Done bool
	// Problem is why the last attempt failed. It is the zero value if no attempt has failed.
	Problem PodProblem
}

// NextPullOf returns the state of the request on a Pod, or nil if there is no request or the Pod
// is already stopping.
func NextPullOf(p *corev1.Pod) *NextPull {
	request := NextImagesOf(p)
	if request == nil || p.DeletionTimestamp != nil || PodFinished(p) {
		return nil
	}
	c := PodCondition(p, request.Condition())
	out := &NextPull{NextImages: *request, Node: p.Spec.NodeName, Done: c.Status == corev1.ConditionTrue}
	if c.Status == corev1.ConditionFalse && c.Reason != ReasonPulling {
		out.Problem = PodProblem{Severity: Blocked, Reason: c.Reason, Message: FirstLine(c.Message)}
		if isFatalPull(c.Reason) {
			out.Problem.Severity = Fatal
		}
	}
	return out
}

// isFatalPull reports whether a waiting reason means that retrying the pull does not help.
func isFatalPull(reason string) bool {
	return slices.Contains([]string{"ImagePullBackOff", "InvalidImageName", ReasonNeverPulled}, reason)
}

// Failed reports whether the last attempt to pull the images failed.
func (n *NextPull) Failed() bool { return n.Problem.Severity != NoProblem }

// Text describes a pull that is not done.
func (n *NextPull) Text() string {
	if n.Failed() {
		return fmt.Sprintf("node %s cannot pull the new image: %s", n.Node, n.Problem.Message)
	}
	names := make([]string, len(n.Images))
	for i, image := range n.Images {
		names[i] = image.Image
	}
	return fmt.Sprintf("node %s is pulling %s", n.Node, kind.OneLine(strings.Join(names, ", ")))
}

// PendingPull returns the Pod whose replacement waits for an image, and the state of that pull.
// It prefers a failed pull, and returns nil if no Pod waits.
func PendingPull(pods []*corev1.Pod) (pod *corev1.Pod, pull *NextPull) {
	for _, p := range pods {
		if n := NextPullOf(p); n != nil && !n.Done && (pull == nil || n.Problem.Severity > pull.Problem.Severity) {
			pod = p
			pull = n
		}
	}
	return pod, pull
}

// StuckPull returns why a failed pull keeps one of the Pods from being replaced, or "".
func StuckPull(pods []*corev1.Pod) string {
	pod, pull := PendingPull(pods)
	if pull == nil || !pull.Failed() {
		return ""
	}
	return "rollout is stuck; " + pod.Name + " keeps running because " + pull.Text()
}

// PullSuffix returns the text that follows a rollout's summary while one of the Pods waits for an
// image, or "".
func PullSuffix(pods []*corev1.Pod) string {
	if _, pull := PendingPull(pods); pull != nil {
		return "; " + pull.Text()
	}
	return ""
}

// ExplainPendingPull explains that one of the Pods is not replaced until an image is pulled.
func ExplainPendingPull(e *kind.Explanation, pods []*corev1.Pod) {
	pod, pull := PendingPull(pods)
	if pull == nil {
		return
	}
	title := "The rollout is waiting: "
	lines := []string{"pod/" + pod.Name + " keeps running until the new image is on its node."}
	if pull.Failed() {
		title = "The rollout is stuck: "
		lines = append(lines, "The node retries the pull. Check the image's name, its registry and the imagePullSecrets.")
	}
	e.Add("pull", e.Now, title+pull.Text(), lines...)
}
