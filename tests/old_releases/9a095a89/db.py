from books import Ledger


class Db(Ledger):
    namespaces_per_round = 4
