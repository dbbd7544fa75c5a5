create table if not exists records (key text primary key, value text);
insert into records values ('migration-' || :'release', 'done') on conflict do nothing;
