package view

import corev1 "k8s.io/api/core/v1"

// presentQuota reports the limit on ReplicationControllers under the key that the client used. It is
// stored under another one.
func presentQuota(q *corev1.ResourceQuota) {
	const stored, given = "count/" + corev1.ResourceReplicationControllers, corev1.ResourceReplicationControllers
	if _, ok := q.Spec.Hard[given]; !ok {
		return
	}
	_, both := q.Spec.Hard[stored]
	for _, list := range []corev1.ResourceList{q.Status.Hard, q.Status.Used} {
		if n, ok := list[stored]; ok {
			list[given] = n
			if !both {
				delete(list, stored)
			}
		}
	}
}
