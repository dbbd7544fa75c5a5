// Command operator is a controller-runtime operator for TestClientsOperator. It runs a Deployment
// for each Website, and lists the Websites in the ConfigMap "websites".
//
// It is a separate module, so that skein does not depend on controller-runtime.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	clientgoscheme "k8s.io/client-go/kubernetes/scheme"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller/controllerutil"
	"sigs.k8s.io/controller-runtime/pkg/log/zap"
	"sigs.k8s.io/controller-runtime/pkg/webhook/admission"
)

const finalizer = "example.com/unlist"

func main() {
	ctrl.SetLogger(zap.New())
	if err := run(ctrl.SetupSignalHandler()); err != nil {
		fmt.Fprintln(os.Stderr, "operator:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	scheme := runtime.NewScheme()
	version := schema.GroupVersion{Group: "example.com", Version: "v1"}
	scheme.AddKnownTypes(version, &Website{}, &WebsiteList{})
	metav1.AddToGroupVersion(scheme, version)
	if err := clientgoscheme.AddToScheme(scheme); err != nil {
		return err
	}
	manager, err := ctrl.NewManager(ctrl.GetConfigOrDie(), ctrl.Options{
		Scheme: scheme, LeaderElection: true, LeaderElectionID: "operator", LeaderElectionReleaseOnCancel: true,
	})
	if err != nil {
		return err
	}
	if err := errors.Join(
		ctrl.NewControllerManagedBy(manager).For(&Website{}).Owns(&appsv1.Deployment{}).Complete(reconciler{manager.GetClient()}),
		ctrl.NewWebhookManagedBy(manager, &Website{}).WithDefaulter(webhook{}).WithValidator(webhook{}).Complete(),
	); err != nil {
		return err
	}
	return manager.Start(ctx)
}

type reconciler struct{ client.Client }

func (r reconciler) Reconcile(ctx context.Context, req ctrl.Request) (ctrl.Result, error) {
	site := &Website{}
	if err := r.Get(ctx, req.NamespacedName, site); err != nil {
		return ctrl.Result{}, client.IgnoreNotFound(err)
	}
	if site.DeletionTimestamp != nil {
		if err := r.setListed(ctx, site, "null"); err != nil {
			return ctrl.Result{}, err
		}
		controllerutil.RemoveFinalizer(site, finalizer)
		return ctrl.Result{}, r.Update(ctx, site)
	}
	if controllerutil.AddFinalizer(site, finalizer) {
		return ctrl.Result{}, r.Update(ctx, site)
	}
	if err := r.setListed(ctx, site, `"listed"`); err != nil {
		return ctrl.Result{}, err
	}
	return ctrl.Result{}, r.deploy(ctx, site)
}

// setListed sets the Website's entry in the ConfigMap to a JSON value.
func (r reconciler) setListed(ctx context.Context, site *Website, value string) error {
	list := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: site.Namespace, Name: "websites"}}
	return r.Patch(ctx, list, client.RawPatch(types.MergePatchType, fmt.Appendf(nil, `{"data": {%q: %s}}`, site.Name, value)))
}

// deploy replaces the whole Pod template and the whole status at each call, as many operators do. If
// the server gave such writes a new version, the operator would never become idle.
func (r reconciler) deploy(ctx context.Context, site *Website) error {
	d := &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Namespace: site.Namespace, Name: site.Name}}
	_, err := controllerutil.CreateOrUpdate(ctx, r.Client, d, func() error {
		labels := map[string]string{"website": site.Name}
		d.Spec.Replicas = &site.Spec.Replicas
		d.Spec.Selector = &metav1.LabelSelector{MatchLabels: labels}
		d.Spec.Template = corev1.PodTemplateSpec{
			ObjectMeta: metav1.ObjectMeta{Labels: labels},
			Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "web", Image: "skein/demo:" + site.Spec.Release}}},
		}
		return ctrl.SetControllerReference(site, d, r.Scheme())
	})
	if err != nil {
		return err
	}
	site.Status = WebsiteStatus{ReadyReplicas: d.Status.ReadyReplicas, Operator: os.Getenv("HOSTNAME")}
	return r.Status().Update(ctx, site)
}

type webhook struct{}

func (webhook) Default(_ context.Context, site *Website) error {
	if site.Spec.Release == "" {
		site.Spec.Release = "v1"
	}
	return nil
}

func (webhook) ValidateCreate(_ context.Context, site *Website) (admission.Warnings, error) {
	if site.Spec.Release != "v1" && site.Spec.Release != "v2" {
		return nil, fmt.Errorf("release %q does not exist", site.Spec.Release)
	}
	return nil, nil
}

func (w webhook) ValidateUpdate(ctx context.Context, _, site *Website) (admission.Warnings, error) {
	return w.ValidateCreate(ctx, site)
}

func (webhook) ValidateDelete(context.Context, *Website) (admission.Warnings, error) { return nil, nil }
