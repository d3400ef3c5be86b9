-- The ledger of ledger.rs in PostgreSQL. psql sets :accounts and :overdraft.
create table accounts (
    id bigint primary key,
    debits bigint not null default 0,
    credits bigint not null default 0,
    check (debits - credits <= :overdraft)
) with (fillfactor = 80);
insert into accounts select generate_series(0, :accounts - 1);

create table transfers (
    id uuid primary key,
    payer bigint not null,
    payee bigint not null,
    amount bigint not null,
    time timestamptz not null default now()
);
create index on transfers (payer, id);
create index on transfers (payee, id);
create table events (
    number bigserial primary key, id uuid, payer bigint, payee bigint, amount bigint
);

create function rising_id() returns uuid language sql volatile as $$
    select encode(timestamptz_send(clock_timestamp()) || float8send(random()), 'hex')::uuid
$$;

-- The id serves as the idempotency key. Accounts are locked in their order, against deadlocks.
create procedure transfer(key uuid, a bigint, b bigint, n bigint, has_event bool)
language plpgsql as $$
begin
    insert into transfers values (key, a, b, n) on conflict do nothing;
    if not found then return; end if;
    if a < b then
        update accounts set debits = debits + n where id = a returning id into strict a;
    end if;
    update accounts set credits = credits + n where id = b returning id into strict b;
    if a > b then
        update accounts set debits = debits + n where id = a returning id into strict a;
    end if;
    if has_event then
        insert into events (id, payer, payee, amount) values (key, a, b, n);
    end if;
end $$;

-- In PostgreSQL's favour, the server invents the transfers, and checks only each account's sum.
create procedure batch(size int, total bigint, n bigint) language plpgsql as $$
begin
    with kept as (
        insert into transfers
        select rising_id(), floor(random() * total), floor(random() * total), n
        from generate_series(1, size)
        on conflict do nothing returning *
    ), sums as (
        select id, sum(debit)::bigint as debit, sum(credit)::bigint as credit
        from (
            select payer as id, amount as debit, 0 as credit from kept
            union all select payee, 0, amount from kept
        ) as legs group by id order by id
    )
    update accounts set debits = debits + debit, credits = credits + credit
    from sums where accounts.id = sums.id;
end $$;
-- A nested loop locks the accounts in the order of the sums.
alter procedure batch set enable_hashjoin = off set enable_mergejoin = off;

vacuum analyze accounts;
