package cmdline

// aliases maps commands that kubectl, Docker or Nomad users may type to their skein equivalents.
var aliases = map[string]string{
	"skein api-resources":    "skein get --help",
	"skein cluster-info":     "skein status",
	"skein create secret":    "skein create secret generic",
	"skein images":           "skein image ls",
	"skein inspect":          "skein describe",
	"skein kill":             "skein scale deploy/NAME --replicas 0",
	"skein ls":               "skein get pods",
	"skein login":            "skein ctx add",
	"skein push":             "skein image push",
	"skein rm":               "skein delete",
	"skein alloc":            "skein get pods",
	"skein container":        "skein get pods",
	"skein job":              "skein get deploy",
	"skein stack":            "skein apply -f FILE",
	"skein swarm":            "skein status",
	"skein system":           "skein status",
	"skein alloc exec":       "skein exec POD -- COMMAND",
	"skein alloc fs":         "skein exec POD -- ls",
	"skein alloc logs":       "skein logs POD",
	"skein alloc restart":    "skein restart deploy/NAME",
	"skein alloc status":     "skein describe pod/NAME",
	"skein alloc stop":       "skein delete pod/NAME",
	"skein container ls":     "skein get pods",
	"skein eval":             "skein explain deploy/NAME",
	"skein history":          "skein rollout history deploy/NAME",
	"skein info":             "skein status",
	"skein job history":      "skein rollout history deploy/NAME",
	"skein job inspect":      "skein get deploy/NAME -o yaml",
	"skein job plan":         "skein diff -f FILE",
	"skein job revert":       "skein rollout undo deploy/NAME",
	"skein job run":          "skein apply -f FILE",
	"skein job scale":        "skein scale deploy/NAME --replicas N",
	"skein job status":       "skein get deploy",
	"skein job stop":         "skein delete deploy/NAME",
	"skein load":             "skein image import FILE.tar",
	"skein node eligibility": "skein node cordon",
	"skein node inspect":     "skein describe node/NAME",
	"skein node status":      "skein get nodes",
	"skein plan":             "skein diff -f FILE",
	"skein prune":            "skein image prune",
	"skein rmi":              "skein image rm",
	"skein secret create":    "skein create secret generic",
	"skein server members":   "skein get nodes",
	"skein service create":   "skein run NAME --image IMAGE --replicas N",
	"skein service logs":     "skein logs deploy/NAME",
	"skein service ps":       "skein get pods",
	"skein service scale":    "skein scale deploy/NAME --replicas N",
	"skein service update":   "skein set image deploy/NAME",
	"skein stack deploy":     "skein apply -f FILE",
	"skein stats":            "skein top pods",
	"skein swarm init":       "skeind run --init",
	"skein swarm join":       "skeind run --join",
	"skein system prune":     "skein image prune",
	"skein apply -k":         `kubectl kustomize DIR | skein apply -f -", or "kustomize build DIR | skein apply -f -`,
	"skein delete -k":        `kubectl kustomize DIR | skein delete -f -", or "kustomize build DIR | skein delete -f -`,
	"skein diff -k":          `kubectl kustomize DIR | skein diff -f -", or "kustomize build DIR | skein diff -f -`,
	"skein --version":        "skein version",
	"skein -v":               "skein version",

	"skein config current-context": "skein ctx show",
	"skein config delete-context":  "skein ctx rm",
	"skein config get-contexts":    "skein ctx ls",
	"skein config set-context":     "skein ctx add",
	"skein config use-context":     "skein ctx use",
	"skein config view":            "skein ctx show",
}

// advice maps commands and flags that have no direct equivalent to a hint.
var advice = map[string]string{
	"skein config": `run "skein convert -f compose.yaml" to show the objects for a Compose file, or "skein ctx use" to select a context`,
	"--kubeconfig": "clusters are stored as contexts: run \"skein ctx ls\" to list them, pass --context NAME to select one, " +
		"or set SKEIN_CONFIG to use another config file",
	"skein port": "run \"skein get svc\" to list published ports (add -n PROJECT for a Compose project), or \"skein " +
		"port-forward deploy/NAME PORT\" to forward a local port",
	"skein restore":                   "use \"skein backup restore\" for a cluster backup, \"skein volume restore\" for a volume, or \"skein snapshot restore\" for a snapshot",
	"skein pull":                      `run "skein apply -f . --pull" to update a Compose project's images, or "skein image pull" to pull one image`,
	"skein build":                     `run "skein apply -f . --build" to build a Compose project's images; for one image, run "docker build -t NAME . && skein image push NAME"`,
	"skein apply -d":                  applyDetachHint,
	"skein apply --detach":            applyDetachHint,
	"skein apply --force-recreate":    `run "skein apply -f ." and then "skein restart", which creates new containers`,
	"skein exec -d":                   execDetachHint,
	"skein exec --detach":             execDetachHint,
	"skein compose":                   composeHint,
	"skein drain --grace-period":      gracePeriodHint,
	"skein node drain --grace-period": gracePeriodHint,
	"skein compose down":              `run "skein down" to delete a Compose project; repeat any -f flags`,
	"skein install":                   `to install a Helm chart: "helm template NAME CHART | skein apply -f -"`,
	"skein kustomize":                 `to apply a Kustomize directory, run "kubectl kustomize DIR | skein apply -f -", or "kustomize build DIR | skein apply -f -"`,
	"skein network":                   `all Pods share one network, and NetworkPolicies restrict access; run "skein get netpol -A" to list the policies`,
	"skein replace": "run \"skein apply -f FILE\" to update existing objects; to recreate them, or to " +
		"rerun a Job: \"skein delete -f FILE && skein apply -f FILE\"",
	"skein start": "run \"skein apply -f compose.yaml\" to start a project's stopped services, or \"skein scale " +
		"deploy/NAME --replicas 1\" to start a Deployment",
	"skein stop": "run \"skein scale deploy/NAME --replicas 0\" to stop a Deployment, or \"skein scale SERVICE=0\" to stop " +
		"a service of the Compose project in this directory",
	"skein up": composeHint,

	// These flags are restic's.
	"skein backup create --keep-last":   `use "--keep-min N" to keep the newest N backups at any age`,
	"skein backup create --keep-within": `use "--keep DURATION" to keep every backup for that long`,
	"skein backup create --keep-weekly": `there is no weekly tier; use a duration with the daily one, such as "--keep-daily 90d"`,
	"skein backup create --keep-yearly": `there is no yearly tier; use a duration with the monthly one, such as "--keep-monthly 1825d"`,

	"skein upgrade": "to upgrade a Helm chart: \"helm template NAME CHART | skein apply -f -\"; to change an " +
		"image: \"skein set image deploy/NAME CONTAINER=IMAGE\"",
	"skein volume create": "use \"skein create pvc NAME\"; \"skein run NAME --image IMAGE --volume data:/PATH\" also " +
		"creates the claims that it needs",
	"skein volume prune": "the data of deleted claims is removed automatically after seven days or when the disk is " +
		"full; run \"skein volume ls\" to list that data, or \"skein volume rm NAME --now\" to permanently delete " +
		"all data of that name, including that of an existing claim",
}

const (
	gracePeriodHint = "each Pod uses its own terminationGracePeriodSeconds; --timeout limits the wait"
)

const applyDetachHint = "omit the flag: services always run in the background; --no-wait returns before they are ready"

const execDetachHint = "a command stops when its connection closes; run it in the background of your shell " +
	"instead: \"skein exec POD -- COMMAND &\""

const composeHint = "run \"skein apply -f compose.yaml\" to deploy a Compose file, or \"skein convert -f compose.yaml\" " +
	"to show the resulting objects"
