# The project that runs during a reboot. Both services have a volume, so only depends_on orders them.
name: shop
services:
  db:
    image: postgres:15
    user: root
    environment: {PGDATA: /data/pg}
    command:
      - sh
      - -ec
      - |
        as_postgres='setpriv --reuid postgres --regid postgres --init-groups'
        if [ ! -d $$PGDATA ]; then
          chown postgres /data
          $$as_postgres initdb --auth trust --no-sync
          echo 'host all all all trust' >>$$PGDATA/pg_hba.conf
        fi
        exec $$as_postgres postgres -h 0.0.0.0 -k /tmp 2>>/data/log
    stop_grace_period: 60s
    volumes: [db:/data]
  app:
    image: postgres:15
    environment: {PGHOST: db, PGUSER: postgres}
    # On its stop signal, the service writes one last order over the network.
    command:
      - sh
      - -c
      - |
        trap 'sleep 3; psql -c "insert into orders values (1001)"; exit' INT
        while :; do sleep 60 & wait; done
    stop_grace_period: 60s
    depends_on: [db]
    volumes: [app:/data]
volumes: {db: {}, app: {}}
