// Package pin keeps modules in go.mod until the packages that use them are written.
package pin

import (
	_ "k8s.io/apimachinery/pkg/util/managedfields"
	_ "k8s.io/apimachinery/pkg/util/proxy"
	_ "k8s.io/apiserver/pkg/admission"
	_ "k8s.io/apiserver/pkg/authentication/serviceaccount"
	_ "k8s.io/apiserver/pkg/endpoints/discovery"
	_ "k8s.io/apiserver/pkg/endpoints/discovery/aggregated"
	_ "k8s.io/apiserver/pkg/endpoints/handlers"
	_ "k8s.io/apiserver/pkg/endpoints/request"
	_ "k8s.io/apiserver/pkg/registry/rest"
	_ "k8s.io/apiserver/pkg/storage"
	_ "k8s.io/client-go/dynamic"
	_ "k8s.io/client-go/tools/cache"
	_ "k8s.io/client-go/tools/clientcmd"
	_ "k8s.io/client-go/tools/remotecommand"
	_ "k8s.io/client-go/util/csaupgrade"
	_ "k8s.io/component-helpers/auth/rbac/validation"
	_ "k8s.io/cri-streaming/pkg/streaming/portforward"
	_ "k8s.io/cri-streaming/pkg/streaming/remotecommand"
	_ "k8s.io/metrics/pkg/apis/metrics/v1beta1"
)
