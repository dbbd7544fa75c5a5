package podspec

import (
	"slices"

	"github.com/skein-dev/skein/agent/object/schema"
)

const (
	hintLocal = "use persistentVolumeClaim, ephemeral, emptyDir, configMap, secret, downwardAPI, projected, nfs or hostPath"
	hintUser  = "use fsGroup to set the group that owns the files"
	hintItems = "put the content in a ConfigMap or Secret"
)

// volumeRules are the field rules for a Pod's volumes.
var volumeRules = slices.Concat(
	[]schema.Rule{
		schema.Accept(
			"volumes.name", "volumes.emptyDir.medium", "volumes.emptyDir.sizeLimit", "volumes.hostPath.path", "volumes.hostPath.type",
			"volumes.persistentVolumeClaim.claimName", "volumes.persistentVolumeClaim.readOnly", "volumes.nfs.server", "volumes.nfs.path", "volumes.nfs.readOnly",
			"volumes.configMap.name", "volumes.configMap.defaultMode", "volumes.configMap.optional",
			"volumes.secret.secretName", "volumes.secret.defaultMode", "volumes.secret.optional",
			"volumes.downwardAPI.defaultMode", "volumes.projected.defaultMode",
			"volumes.projected.sources.configMap.name", "volumes.projected.sources.configMap.optional",
			"volumes.projected.sources.secret.name", "volumes.projected.sources.secret.optional",
			"volumes.projected.sources.serviceAccountToken.audience", "volumes.projected.sources.serviceAccountToken.expirationSeconds",
			"volumes.projected.sources.serviceAccountToken.path",
		),
		schema.NotYetSupported(hintUser, "volumes.secret.defaultUser", "volumes.configMap.defaultUser", "volumes.downwardAPI.defaultUser", "volumes.projected.defaultUser",
			"volumes.projected.sources.serviceAccountToken.user"),
		schema.NotYetSupported("the directory is writable by every user in the Pod", "volumes.emptyDir.mode"),
		schema.NotYetSupported("for now, add the files to the container's image", "volumes.image"),
		schema.Refuse(hintLocal, "volumes.iscsi", "volumes.fc"),
		schema.Refuse(
			hintItems, "volumes.projected.sources.clusterTrustBundle", "volumes.projected.sources.podCertificate",
		),
	},
	schema.Within("volumes", []schema.Rule{schema.Unservable("no node has a driver for this volume type: "+hintLocal, remoteVolumes...)}),
	keyRules("volumes.configMap.items", "volumes.secret.items", "volumes.projected.sources.configMap.items", "volumes.projected.sources.secret.items"),
	schema.Within("volumes.ephemeral.volumeClaimTemplate", templateFields),
	downwardRules("volumes.downwardAPI.items", "volumes.projected.sources.downwardAPI.items"),
)

func keyRules(paths ...string) []schema.Rule {
	var out []schema.Rule
	for _, p := range paths {
		out = append(out, schema.Within(p, []schema.Rule{schema.Accept("key", "path", "mode"), schema.NotYetSupported(hintUser, "user")})...)
	}
	return out
}

func downwardRules(paths ...string) []schema.Rule {
	var out []schema.Rule
	for _, p := range paths {
		out = append(out, schema.Within(p, []schema.Rule{schema.Accept(
			"path", "mode", "fieldRef.fieldPath", "fieldRef.apiVersion",
			"resourceFieldRef.containerName", "resourceFieldRef.resource", "resourceFieldRef.divisor",
		), schema.NotYetSupported(hintUser, "user")})...)
	}
	return out
}
