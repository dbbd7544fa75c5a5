package core

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// conditionAccount is the condition of a Pod that is not scheduled until its ServiceAccount exists.
const conditionAccount corev1.PodConditionType = "skein.dev/ServiceAccountExists"

// AwaitAccount makes a new Pod wait for its ServiceAccount.
func AwaitAccount(p *corev1.Pod) {
	p.Status.Conditions = append(p.Status.Conditions, corev1.PodCondition{
		Type: conditionAccount, Status: corev1.ConditionFalse, LastTransitionTime: p.CreationTimestamp,
		Reason: ReasonMissingAccount, Message: MissingAccountText(AccountOf(&p.Spec)),
	})
}

// EndAccountWait undoes [AwaitAccount].
func EndAccountWait(p *corev1.Pod) {
	p.Status.Conditions = slices.DeleteFunc(p.Status.Conditions, func(c corev1.PodCondition) bool { return c.Type == conditionAccount })
}

// AwaitedAccount returns the name of the ServiceAccount that a Pod waits for, or "".
func AwaitedAccount(p *corev1.Pod) string {
	if PodCondition(p, conditionAccount).Status != corev1.ConditionFalse {
		return ""
	}
	return AccountOf(&p.Spec)
}

// ReasonMissingAccount is the reason of the conditions and Events about a missing ServiceAccount.
const ReasonMissingAccount = "MissingServiceAccount"

// MissingAccountText returns the message for [ReasonMissingAccount].
func MissingAccountText(name string) string { return "ServiceAccount " + name + " does not exist" }
