package compose

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/skein-dev/skein/cli/internal/apifields"
)

// An apiObject is a pointer to an object of the Kubernetes API, such as *appsv1.Deployment.
type apiObject interface {
	metav1.Object
	GetObjectKind() schema.ObjectKind
}

// A draft is an object that the converter can still change. It becomes an [Object] at the end of
// the conversion.
type draft struct {
	apiObject
	at string // source line in the Compose file

	// These fields are set only for a workload.
	service     string
	template    *corev1.PodTemplateSpec // points into apiObject
	nodePaths   bool                    // see pod.nodePaths
	needsOrigin bool                    // see pod.needsOrigin
}

func (d *draft) kind() string { return d.GetObjectKind().GroupVersionKind().Kind }

// app is like [Object.App].
func (d *draft) app() string { return d.GetLabels()["app"] }

// ref returns the object's kind and name, such as deployment/web.
func (d *draft) ref() string { return strings.ToLower(d.kind()) + "/" + d.GetName() }

// runsToCompletion reports whether the object is a Job or a CronJob.
func (d *draft) runsToCompletion() bool { return d.kind() == "Job" || d.kind() == "CronJob" }

func (d *draft) encode() Object {
	return Object{Fields: apifields.Encode(d.apiObject), At: d.at, Service: d.service}
}

// meta returns the metadata of an object in the project's namespace.
func (c *converter) meta(name string, labels map[string]string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Name: name, Namespace: c.namespace, Labels: labels}
}

// put adds an object to the manifest.
func (c *converter) put(at, apiVersion, kind string, o apiObject) *draft {
	o.GetObjectKind().SetGroupVersionKind(schema.FromAPIVersionAndKind(apiVersion, kind))
	d := &draft{apiObject: o, at: at}
	c.drafts = append(c.drafts, d)
	return d
}

// markWorkload marks the object as the workload that runs p. template must point into the object.
func (d *draft) markWorkload(p *pod, template *corev1.PodTemplateSpec) {
	d.service = p.group[0].Name
	d.template = template
	d.nodePaths = p.nodePaths
	d.needsOrigin = p.needsOrigin
}

// workloads returns the objects that run services.
func (c *converter) workloads() []*draft {
	return slices.DeleteFunc(slices.Clone(c.drafts), func(d *draft) bool { return d.template == nil })
}

// workloadOf returns the workload of a group of services, given the first service.
func (c *converter) workloadOf(service string) *draft {
	return c.drafts[slices.IndexFunc(c.drafts, func(d *draft) bool { return d.template != nil && d.service == service })]
}

// finish moves the drafts into the manifest.
func (c *converter) finish() {
	for _, d := range c.drafts {
		o := d.encode()
		c.out.Objects = append(c.out.Objects, o)
		if d.nodePaths {
			c.out.hostPathSpecs = append(c.out.hostPathSpecs, nestedObject(o.Template(), "spec"))
		}
	}
	c.drafts = nil
}

// annotate sets an annotation of an object or a Pod template.
func annotate(o metav1.Object, key, value string) {
	if o.GetAnnotations() == nil {
		o.SetAnnotations(map[string]string{})
	}
	o.GetAnnotations()[key] = value
}

// put sets m[key] unless value is empty.
func put(m map[string]string, key, value string) {
	if value != "" {
		m[key] = value
	}
}
