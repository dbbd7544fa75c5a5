package containerspec

import (
	"errors"
	"fmt"
	"path"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/podspec"
)

// The name and mount path of the volume that automountServiceAccountToken adds. The name cannot
// collide, because user-defined volume names cannot contain an underscore.
const (
	accountVolume = "_serviceaccount"
	accountDir    = "/var/run/secrets/kubernetes.io/serviceaccount"
)

// WithAccount expands automountServiceAccountToken. It returns a copy of pod with an additional
// volume that holds a token, the cluster's CA certificate and the Pod's namespace. Each container
// mounts the volume at accountDir, unless it already has a mount at that path. If the Pod
// gets no token by default, WithAccount returns pod unchanged.
func WithAccount(pod *corev1.Pod) *corev1.Pod {
	if !podspec.MountsToken(pod) {
		return pod
	}
	pod = pod.DeepCopy()
	pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: accountVolume, VolumeSource: corev1.VolumeSource{Projected: &corev1.ProjectedVolumeSource{
		Sources: []corev1.VolumeProjection{
			{ServiceAccountToken: &corev1.ServiceAccountTokenProjection{Path: corev1.ServiceAccountTokenKey}},
			{DownwardAPI: &corev1.DownwardAPIProjection{Items: []corev1.DownwardAPIVolumeFile{
				{Path: corev1.ServiceAccountNamespaceKey, FieldRef: &corev1.ObjectFieldSelector{FieldPath: "metadata.namespace"}},
			}}},
		},
	}}})
	for _, list := range [][]corev1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
		for i := range list {
			c := &list[i]
			if !slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return path.Clean(m.MountPath) == accountDir }) {
				c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: accountVolume, MountPath: accountDir, ReadOnly: true})
			}
		}
	}
	return pod
}

// account adds the files of the service account volume, including the cluster's CA certificate. A
// voter with an older build sends no certificate and signs no tokens. In that case, the certificate
// and the token are omitted.
func (s fileSet) account(pod *corev1.Pod, p *corev1.ProjectedVolumeSource, node NodeContext) error {
	issuer, err := node.sources().lookup(object.TokenIssuer)
	if errors.Is(err, errNoSource) {
		return s.projected(pod, &corev1.ProjectedVolumeSource{Sources: p.Sources[1:]}, node)
	}
	if err != nil {
		return err
	}
	s.add(corev1.ServiceAccountRootCAKey, issuer.GetData()[corev1.ServiceAccountRootCAKey], nil, nil)
	return s.projected(pod, p, node)
}

func (s fileSet) token(pod *corev1.Pod, from *corev1.ServiceAccountTokenProjection, mode *int32, node NodeContext) error {
	token, err := node.sources().lookup(object.TokenKey(pod, podspec.TokenOf(from)))
	if errors.Is(err, errNoSource) {
		err = errors.New("not yet signed by the leader")
	}
	if err != nil {
		return fmt.Errorf("token of ServiceAccount %s: %w", core.AccountOf(&pod.Spec), err)
	}
	s.add(from.Path, token.GetData()[corev1.ServiceAccountTokenKey], nil, mode)
	return nil
}
