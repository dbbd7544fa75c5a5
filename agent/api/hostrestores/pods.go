package hostrestores

import (
	"path"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/internal/project/inplace"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A user is a Pod of this node with host paths.
type user struct {
	pod    *corev1.Pod
	mounts []inplace.Path
}

// hostPathUsers returns the unfinished Pods that mount a host path, directly or through a PersistentVolume.
func (s *Server) hostPathUsers() (users []user, _ error) {
	for _, row := range s.Local().List(object.KindPod, "", "") {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return nil, err
		}
		if pod.Spec.NodeName != s.Cfg.Name || core.PodFinished(pod) {
			continue
		}
		if mounts := hostMounts(pod); len(mounts) > 0 {
			users = append(users, user{pod, mounts})
		}
	}
	return users, nil
}

func hostMounts(pod *corev1.Pod) (mounts []inplace.Path) {
	template, _ := object.PodTemplateOf(pod)
	for _, v := range pod.Spec.Volumes {
		if claim := core.ClaimOf(pod, &v); claim != "" {
			bound, err := core.PodVolumeOf(pod, claim)
			if err != nil || bound.Manual == nil || bound.Manual.Server != "" {
				continue
			}
			v.HostPath = &corev1.HostPathVolumeSource{Path: bound.Manual.Path}
		}
		if v.HostPath != nil {
			mounts = append(mounts, placement.Request(template, &v))
		}
	}
	return mounts
}

// affected returns the Pods that must stop for the switch of some of the paths.
func (c *call) affected(users []user, indexes ...int) (pods []*skeinv1.HostPathPod) {
	for _, u := range users {
		mounts := slices.DeleteFunc(slices.Clone(u.mounts), func(m inplace.Path) bool {
			return !slices.ContainsFunc(indexes, func(i int) bool { return c.session.Affects(i, path.Clean(m.Path), !m.ReadOnly) })
		})
		if len(mounts) == 0 {
			continue
		}

		writes := slices.ContainsFunc(mounts, func(m inplace.Path) bool { return !m.ReadOnly })
		pods = append(pods, &skeinv1.HostPathPod{Namespace: u.pod.Namespace, Name: u.pod.Name, Uid: string(u.pod.UID), Writes: writes})
	}
	return pods
}
