package main

// shopDatabase is the first part of the Compose service db. It ends within the postgres command
// line, so that a project can append server options before the service's other keys.
const shopDatabase = `  db:
    image: postgres:15
    command:
    - sh
    - -ec
    - |
      if [ ! -d "$$PGDATA" ]; then
        initdb --auth=trust
        echo host all all all trust >>"$$PGDATA/pg_hba.conf"
      fi
      exec postgres -k /tmp -c 'listen_addresses=*'`
