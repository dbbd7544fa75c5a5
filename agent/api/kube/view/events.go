package view

import (
	corev1 "k8s.io/api/core/v1"
	eventsv1 "k8s.io/api/events/v1"
	"k8s.io/apimachinery/pkg/fields"

	"github.com/skein-dev/skein/agent/api/kube/resource"
)

// eventsV1 describes Events in the group events.k8s.io.
func eventsV1(hub resource.Resource) resource.Resource {
	r := conversion[*corev1.Event, *eventsv1.Event]{toEventV1, fromEventV1}.resource(hub, eventsv1.SchemeGroupVersion.String())
	r.New = newObject[eventsv1.Event]
	r.NewList = newObject[eventsv1.EventList]
	r.Stored.Fields = fieldsOf(func(e *eventsv1.Event) fields.Set {
		set := referenceFields("regarding", &e.Regarding)
		set["reason"] = e.Reason
		set["reportingController"] = e.ReportingController
		set["type"] = e.Type
		return set
	})
	return r
}

func toEventV1(e *corev1.Event) *eventsv1.Event {
	return &eventsv1.Event{
		ObjectMeta: e.ObjectMeta, EventTime: e.EventTime, Series: (*eventsv1.EventSeries)(e.Series),
		ReportingController: e.ReportingController, ReportingInstance: e.ReportingInstance,
		Action: e.Action, Reason: e.Reason, Type: e.Type, Regarding: e.InvolvedObject, Related: e.Related, Note: e.Message,
		DeprecatedSource: e.Source, DeprecatedFirstTimestamp: e.FirstTimestamp, DeprecatedLastTimestamp: e.LastTimestamp, DeprecatedCount: e.Count,
	}
}

func fromEventV1(e *eventsv1.Event) *corev1.Event {
	return &corev1.Event{
		ObjectMeta: e.ObjectMeta, EventTime: e.EventTime, Series: (*corev1.EventSeries)(e.Series),
		ReportingController: e.ReportingController, ReportingInstance: e.ReportingInstance,
		Action: e.Action, Reason: e.Reason, Type: e.Type, InvolvedObject: e.Regarding, Related: e.Related, Message: e.Note,
		Source: e.DeprecatedSource, FirstTimestamp: e.DeprecatedFirstTimestamp, LastTimestamp: e.DeprecatedLastTimestamp, Count: e.DeprecatedCount,
	}
}
