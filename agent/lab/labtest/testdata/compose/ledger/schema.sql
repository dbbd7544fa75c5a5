create table if not exists records (key text primary key, value text);
