package main

import "fmt"

// smallProject is the project of the servers with few and with many projects.
const smallProject = `
services:
  app:
    image: ` + toolboxImage + `
    restart: always
    environment: {VERSION: "${VERSION:-0}"}
    volumes: ["config:/config", "files:/files"]
  db:
    image: ` + toolboxImage + `
    restart: always
    volumes: ["data:/data"]
volumes: {config: {}, files: {}, data: {}}
x-skein: {trial: {settle: 1s}}
`

const (
	halfOfDocker = "0.5 × Docker"

	// nextVersion is a script that changes the services that use the variable VERSION.
	nextVersion = "echo VERSION=$(date +%s%N) >.env"

	// The backups use a key, because a passphrase is slow on purpose.
	backupCreate  = "skein backup create ../backups --recipient " + recipientWord
	backupVerify  = "skein backup verify ../backups --identity-file ../../identity"
	backupRestore = "skein backup restore ../backups --identity-file ../../identity"
)

func applyStep(name string) dailyStep {
	return dailyStep{name: name, skein: "skein apply -f compose.yaml", docker: "docker-compose up --wait"}
}

func changeStep(name string) dailyStep {
	step := applyStep(name)
	step.before = nextVersion
	return step
}

var (
	unchangedStep = applyStep("apply, unchanged").withGoal(halfOfDocker)
	trialStep     = dailyStep{name: "apply --trial, 1 s of settling", skein: "skein apply -f compose.yaml --trial", before: nextVersion}
	psStep        = dailyStep{skein: "skein ps", docker: "docker-compose ps", goal: halfOfDocker}
	statusStep    = dailyStep{skein: "skein status", docker: "docker-compose ls", goal: "80 ms"}
	downStep      = dailyStep{skein: "skein down", docker: "docker-compose down", goal: halfOfDocker}
	deleteStep    = dailyStep{skein: "skein down -v", docker: "docker-compose down -v"}
)

func (s dailyStep) withGoal(goal string) dailyStep {
	s.goal = goal
	return s
}

// serverScene has the commands of the guides that need only one server.
func serverScene(projects int) dailyScene {
	project := fmt.Sprint("shop", projects)
	return dailyScene{name: fmt.Sprint(projects, " projects"), project: project, compose: smallProject, steps: []dailyStep{
		applyStep("apply, new"),
		unchangedStep,
		{skein: "skein apply -f compose.yaml --dry-run", docker: "docker-compose --dry-run up --detach"},
		{skein: "skein diff -f compose.yaml"},
		{skein: "skein convert -f compose.yaml", docker: "docker-compose config"},
		psStep,
		{skein: "skein logs app", docker: "docker-compose logs app", goal: halfOfDocker},
		{skein: "skein logs app --since 12h", docker: "docker-compose logs app --since 12h"},
		{skein: "skein exec app -- /busybox true", docker: "docker-compose exec -T app /busybox true", goal: halfOfDocker},
		{skein: "skein cp compose.yaml deploy/app:/files/a", docker: "docker-compose cp compose.yaml app:/files/a"},
		{skein: "skein cp deploy/app:/files/a copy", docker: "docker-compose cp app:/files/a copy"},
		{skein: "skein run --rm app /busybox true", docker: "docker-compose run --rm -T app /busybox true"},
		{skein: "skein restart app", docker: "docker-compose restart app"},
		{skein: "skein scale app=0", docker: "docker-compose stop app"},
		{skein: "skein scale app=1", docker: "docker-compose start app"},

		changeStep("apply, changed"),
		{skein: "skein rollout history"},
		{skein: "skein rollout status"},
		{skein: "skein rollout undo --yes"},
		trialStep,
		{skein: "skein rollout undo --data --yes"},

		statusStep,
		{skein: "skein get pods -A", docker: "docker ps"},
		{skein: "skein get services -A"},
		{skein: "skein get nodes"},
		{skein: "skein top pods -A", docker: "docker stats --no-stream"},
		{skein: "skein top nodes"},
		{skein: "skein events -A"},
		{skein: "skein events -A --since 2d"},
		{name: "describe deploy/app", skein: "skein describe deploy/app -n " + project},
		{name: "explain deploy/app", skein: "skein explain deploy/app -n " + project},
		{skein: "skein explain node/n1"},
		{skein: "skein doctor failover", exitCode: 1}, // the loss of the only server is a problem
		{skein: "skein doctor net"},
		{skein: "skein router status"},
		{skein: "skein audit --tail 100"},
		{skein: "skein token create --role view"},
		{skein: "skein token ls"},
		{skein: "skein image ls", docker: "docker images"},
		{skein: "skein image prune --dry-run"},

		{skein: "skein volume ls", docker: "docker volume ls"},
		{name: "volume describe", skein: "skein volume describe data -n " + project},
		{name: "volume snapshot", skein: "skein volume snapshot data --name first -n " + project},
		{name: "volume revert", skein: "skein volume revert data first --yes -n " + project},
		{skein: "skein snapshot save cluster.snap", before: "rm -f cluster.snap"},
		{name: "backup create", skein: backupCreate},
		{name: "backup ls", skein: "skein backup ls ../backups"},
		{name: "backup verify", skein: backupVerify},
		{name: "backup restore --path", skein: backupRestore + " --path files:a --to restored --replace -n " + project},

		downStep,
		applyStep("apply after down"),
		deleteStep,
	}}
}
