// Package create implements the create commands.
package create

import (
	"github.com/urfave/cli/v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
)

func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:     "create",
		Category: cmdutil.GroupManage,
		Usage:    "create an object without a manifest",
		Subcommands: []*cli.Command{
			{
				Name: "configmap", Aliases: []string{"cm"}, ArgsUsage: "NAME [--from-literal KEY=VALUE] [--from-file [KEY=]PATH]",
				Usage: "create a ConfigMap from files and values",
				UsageText: `skein create configmap app --from-literal mode=fast --from-literal level=info
skein create configmap app --from-file nginx.conf --from-file site=a.conf

# Add each file in a directory, ignoring subdirectories
skein create configmap app --from-file conf/

# Add each KEY=VALUE line of a file
skein create configmap app --from-env-file .env

# Update an existing ConfigMap
skein create configmap app --from-file conf/ --dry-run -o yaml \
    | skein apply -f -`,
				Description: "A file's key is its name, unless KEY= precedes the path. The total size is limited to 1 " +
					"MiB. Changing a ConfigMap creates a new revision of each Deployment that uses it.",
				Flags:  append(append(dataFlags(), immutableFlag()), createAndWaitFlags()...),
				Action: s.Action(createConfigMap),
			},
			createSecretCommand(s),
			createDeploymentCommand(s),
			createJobCommand(s),
			createCronJobCommand(s),
			createQuotaCommand(s),
			createClaimCommand(s),
			createPriorityClassCommand(s),
			createServiceCommand(s),
			createIngressCommand(s),
			createPoolCommand(s),
			createBudgetCommand(s),
			createServiceAccountCommand(s),
			createRoleCommand(s, "role", "Role"), createRoleCommand(s, "clusterrole", "ClusterRole"),
			createBindingCommand(s, "rolebinding", "RoleBinding"), createBindingCommand(s, "clusterrolebinding", "ClusterRoleBinding"),
			{
				Name: "namespace", Aliases: []string{"ns"}, ArgsUsage: "NAME",
				Usage:     "create a namespace",
				UsageText: "skein create namespace shop",
				Flags:     createFlags(),
				Action: func(c *cli.Context) error {
					return create(s, c, "namespace", func() (dataObject, error) { return dataObject{Kind: "Namespace"}, nil })
				},
			},
		},
	}
}

func createSecretCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "secret", Usage: "create a generic, registry or TLS Secret",
		Subcommands: []*cli.Command{
			{
				Name: "generic", ArgsUsage: "NAME [--from-literal KEY=VALUE] [--from-file [KEY=]PATH]",
				Usage: "create a Secret from files and values",
				UsageText: `skein create secret generic db --from-file password=password.txt
skein create secret generic db --from-env-file .env

# Generate a random password
skein create secret generic db --random password

# Read from standard input to keep the value out of the shell history
pass db | skein create secret generic db --from-file password=-

# Update an existing Secret
skein create secret generic db --from-file password=new.txt --dry-run \
    -o yaml | skein apply -f -`,
				Description: "Values are used exactly as given, including any newline at the end of a file. The cluster " +
					"encrypts them before storing them.",
				Flags: append(append(
					dataFlags(),
					&cli.StringSliceFlag{Name: "random", Usage: "set `KEY` to a random password of 26 letters and digits; may be repeated"},
					&cli.StringFlag{Name: "type", Usage: "Secret `TYPE`, such as kubernetes.io/basic-auth (default Opaque)"},
					immutableFlag(),
				), createAndWaitFlags()...),
				Action: s.Action(createGeneric),
			},
			{
				Name: "docker-registry", ArgsUsage: "NAME --docker-username USER --docker-password PASSWORD",
				Usage: "create a registry Secret for imagePullSecrets",
				UsageText: `skein create secret docker-registry login --from-file ~/.docker/config.json
skein create secret docker-registry login \
    --docker-server registry.example.com --docker-username me \
    --docker-password "$PASSWORD"`,
				Flags: append([]cli.Flag{
					&cli.StringFlag{Name: "docker-server", Value: "https://index.docker.io/v1/", Usage: "registry `SERVER`"},
					&cli.StringFlag{Name: "docker-username", Usage: "registry `USER` name"},
					&cli.StringFlag{Name: "docker-password", Usage: "registry `PASSWORD`, or - to read it from standard input"},
					&cli.StringFlag{Name: "docker-email", Usage: "email `ADDRESS`, if the registry requires one"},
					&cli.StringFlag{Name: "from-file", Usage: "read the credentials from a Docker config `FILE` instead"},
					immutableFlag(),
				}, createAndWaitFlags()...),
				Action: s.Action(createRegistry),
			},
			{
				Name: "tls", ArgsUsage: "NAME --cert FILE --key FILE",
				Usage:     "create a Secret from a certificate and its key",
				UsageText: "skein create secret tls site --cert site.crt --key site.key",
				Flags: append([]cli.Flag{
					&cli.StringFlag{Name: "cert", Usage: "PEM `FILE` with the certificate and its chain"},
					&cli.StringFlag{Name: "key", Usage: "PEM `FILE` with the private key"},
					immutableFlag(),
				}, createAndWaitFlags()...),
				Action: s.Action(createTLS),
			},
		},
	}
}

func dataFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringSliceFlag{Name: "from-literal", Usage: "add a `KEY=VALUE` pair; may be repeated"},
		&cli.StringSliceFlag{Name: "from-file", Usage: "add a file, a directory or standard input (-) as `[KEY=]PATH`; may be repeated"},
		&cli.StringSliceFlag{Name: "from-env-file", Usage: "add the KEY=VALUE lines of `FILE`; may be repeated, but not combined with --from-literal or --from-file"},
	}
}

func createFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "dry-run", Usage: "validate without changing anything; with -o, print the manifest"},
		&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "output `FORMAT`: name, or with --dry-run, yaml or json"},
	}
}

// createAndWaitFlags returns the create flags and the wait flags. It is for objects that can
// trigger a rollout, such as a ConfigMap that a Deployment uses.
func createAndWaitFlags() []cli.Flag { return append(createFlags(), cmdutil.WaitFlags()...) }

// immutableFlag returns the --immutable flag for ConfigMaps and Secrets.
func immutableFlag() cli.Flag {
	return &cli.BoolFlag{Name: "immutable", Usage: "prevent changes; the object can only be deleted"}
}

// dataObject is a ConfigMap, Secret or Namespace, with its fields in conventional manifest order.
type dataObject struct {
	APIVersion string            `json:"apiVersion"`
	Kind       string            `json:"kind"`
	Metadata   metav1.ObjectMeta `json:"metadata"`
	Type       string            `json:"type,omitempty"`
	Immutable  bool              `json:"immutable,omitempty"`
	Data       any               `json:"data,omitempty"`       // map[string]string, or map[string][]byte for a Secret
	BinaryData map[string][]byte `json:"binaryData,omitempty"` // ConfigMap values that are not UTF-8
}

// create creates an object of the given kind. The object's data may be secret: it is sent to the
// server, and printed only if the user requests the manifest.
func create(s *cmdutil.Session, c *cli.Context, kind string, fill func() (dataObject, error)) error {
	name, err := nameToCreate(c)
	if err != nil {
		return err
	}
	object, err := fill()
	if err != nil {
		return err
	}
	object.APIVersion = "v1"
	object.Metadata.Name = name
	object.Immutable = c.Bool("immutable")
	if kind != "namespace" {
		object.Metadata.Namespace = c.String("namespace")
	}
	return createObject(s, c, kind, object)
}
