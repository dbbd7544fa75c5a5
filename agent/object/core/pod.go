// Package core describes the kinds of the Kubernetes core group, whose apiVersion is v1.
package core

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/schema"
)

// PodKind describes Pods.
func PodKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "Pod", APIVersion: "v1", Short: "po", Namespaced: true, Manifest: true,
		Restore: kind.RestoreLast, Deletion: kind.DeleteInOrder, Writer: kind.RoleEdit, Awaits: kind.Yes, OnDrain: kind.DrainForces, Without: "Validate Scale Selector Suspend Runs WarnOnCreate WarnOnUpdate",
		Fields:     append(schema.Within("spec", podspec.Fields), schema.ClusterSets("status")),
		Selectable: []string{"spec.nodeName", "status.phase", "status.podIP", "spec.restartPolicy"},
		Pods:       kind.PodTraits{Serve: kind.Yes, RollOut: kind.No, Adopted: kind.No, NamedOnce: kind.No},
	}, kind.Parts[corev1.Pod]{
		Columns: podColumns, Immutable: immutablePod, Health: podHealth, Progress: podProgress, Explain: explainPod, RestoreStatus: restorePodStatus,
		Default: func(p *corev1.Pod) {
			podspec.Default(&p.Spec)
			podspec.DefaultNewPod(&p.Spec)
		},
		Spec: func(p *corev1.Pod) any { return &p.Spec },
		Status: func(next, old *corev1.Pod) {
			next.Status = old.Status
			if next.Spec.NodeName == "" {
				next.Spec.NodeName = old.Spec.NodeName
			}
			if len(next.Spec.ImagePullSecrets) == 0 { // they may come from the ServiceAccount
				next.Spec.ImagePullSecrets = old.Spec.ImagePullSecrets
			}
			if next.Spec.Priority == nil {
				next.Spec.Priority = old.Spec.Priority
			}
		},
		PodTemplate: func(p *corev1.Pod) kind.PodTemplate { return kind.PodTemplate{Meta: &p.ObjectMeta, Spec: &p.Spec} },
		Index:       func(p *corev1.Pod) []string { return []string{kind.IndexNode + p.Spec.NodeName} },
		Ended:       PodFinished,
	})
}

func immutablePod(next, old *corev1.Pod, p *schema.Problems) {
	if Exclusive(next.Annotations) != Exclusive(old.Annotations) {
		p.Hint(schema.Keyed("metadata.annotations", AnnotationExclusive), "delete the Pod and apply it again", "cannot be changed on an existing Pod")
	}
	if !Exclusive(next.Annotations) && stopsIsolated(next.Annotations) != stopsIsolated(old.Annotations) {
		p.Hint(schema.Keyed("metadata.annotations", AnnotationWhenIsolated), "delete the Pod and apply it again", "cannot be changed on an existing Pod")
	}
	if !podspec.SameUlimits(next.Annotations, old.Annotations) {
		p.Hint("metadata.annotations", "delete the Pod and apply it again", "the ulimit annotations ("+podspec.AnnotationUlimit+"*) cannot be changed on an existing Pod")
	}
	if !podspec.SameSettings(next.Annotations, old.Annotations) {
		p.Hint("metadata.annotations", "delete the Pod and apply it again", "the container settings annotations ("+podspec.AnnotationSettings+"*) cannot be changed on an existing Pod")
	}
	if !podspec.SameUsers(next.Annotations, old.Annotations) {
		p.Hint("metadata.annotations", "delete the Pod and apply it again", "the container user annotations ("+podspec.AnnotationUser+"*) cannot be changed on an existing Pod")
	}
	immutablePodSpec(&next.Spec, &old.Spec, p)
}

var podColumns = []kind.ColumnOf[corev1.Pod]{
	kind.NameColumn[corev1.Pod](),
	{Name: "Ready", Cell: func(p *corev1.Pod, _ *kind.TableOptions) string {
		s := Summarize(p)
		return fmt.Sprintf("%d/%d", s.Ready, s.All)
	}},
	{Name: "Status", Cell: func(p *corev1.Pod, _ *kind.TableOptions) string { return PodStatus(p) }},
	{Name: "Restarts", Cell: func(p *corev1.Pod, opt *kind.TableOptions) string {
		s := Summarize(p)
		if s.Restarts == 0 || s.lastExit.IsZero() {
			return strconv.Itoa(s.Restarts)
		}
		return fmt.Sprintf("%d (%s ago)", s.Restarts, duration.HumanDuration(opt.Now.Sub(s.lastExit)))
	}},
	kind.AgeColumn[corev1.Pod](),
	{Name: "IP", Wide: true, Cell: func(p *corev1.Pod, _ *kind.TableOptions) string { return kind.OrNone(p.Status.PodIP) }},
	{Name: "Node", Wide: true, Cell: func(p *corev1.Pod, _ *kind.TableOptions) string { return kind.OrNone(p.Spec.NodeName) }},
	{Name: "Revision", Wide: true, SkeinOnly: true, Cell: func(p *corev1.Pod, _ *kind.TableOptions) string {
		revision := p.Labels[appsv1.ControllerRevisionHashLabelKey] // NAME-HASH for a StatefulSet Pod
		return kind.OrNone(cmp.Or(p.Labels[LabelTemplateHash], revision[strings.LastIndexByte(revision, '-')+1:]))
	}},
	{Name: "Nominated Node", Wide: true, Kubernetes: func(p *corev1.Pod, _ *kind.TableOptions) string {
		return kind.OrNone(p.Status.NominatedNodeName)
	}},
	{Name: "Readiness Gates", Wide: true, Kubernetes: readinessGatesCell},
}

func readinessGatesCell(p *corev1.Pod, _ *kind.TableOptions) string {
	if len(p.Spec.ReadinessGates) == 0 {
		return kind.None
	}
	passed := 0
	for _, gate := range p.Spec.ReadinessGates {
		if PodCondition(p, gate.ConditionType).Status == corev1.ConditionTrue {
			passed++
		}
	}
	return fmt.Sprintf("%d/%d", passed, len(p.Spec.ReadinessGates))
}
