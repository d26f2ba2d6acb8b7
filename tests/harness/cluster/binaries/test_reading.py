"""The tables of real binaries."""

import shutil
import sys
from random import Random

import pytest
from elftools.elf.elffile import ELFFile

from stormcellar.harness.cluster.binaries import reading
from stormcellar.harness.cluster.binaries.disassembly import Disassembler
from stormcellar.harness.cluster.binaries.dwarf_lines import SourceLines
from stormcellar.harness.cluster.binaries.mangling import readable
from stormcellar.harness.cluster.binaries.symbols import Symbol, Symbols
from stormcellar.harness.cluster.binaries.table import Unsupported
from stormcellar.harness.hosts.agent.tracing.executables import Code, read_code
from tests.support.tickets import builds, built, line_of_window

pytestmark = pytest.mark.needs("x86-64")


def table_of(path):
    return reading.read_table(str(path), "server", read_code(str(path)))


def unlocks(functions):
    return [place for function in functions for place in function.places if place.follows_unlock]


@pytest.mark.real
@pytest.mark.parametrize("build", builds("c", "c-dwarf-4", "c++", "go", "go-pie", "rust"))
def test_unlock_has_its_line(build, tmp_path):
    table = table_of(built(build, tmp_path))
    (function,) = [each for each in table.functions if each.name.endswith("next_ticket")]
    assert function.file.startswith("server.")
    assert min(abs(place.line - line_of_window(build)) for place in unlocks([function])) <= 1
    assert len(table.functions) < 20, "the language's library is not the server's own code"
    assert table.is_go == build.startswith("go")


@pytest.mark.real
@pytest.mark.needs("cc")
def test_stripped_binary_keeps_its_places(tmp_path):
    whole, stripped = [unlocks(table_of(built(build, tmp_path)).functions) for build in ("c", "c-stripped")]
    assert [place.address for place in stripped] == [place.address for place in whole] != []


@pytest.mark.real
@pytest.mark.parametrize("build", builds("c", "c-dwarf-4"))
def test_lines_agree_with_pyelftools(build, tmp_path):
    with built(build, tmp_path).open("rb") as file:
        elf = ELFFile(file)
        (main,) = elf.get_section_by_name(".symtab").get_symbol_by_name("main")
        _, ours = SourceLines(elf).of_function(main["st_value"], main["st_size"])
        dwarf = elf.get_dwarf_info()
        entries = dwarf.line_program_for_CU(next(dwarf.iter_CUs())).get_entries()
    rows = [
        each.state
        for each in entries
        if each.state and 0 <= each.state.address - main["st_value"] < main["st_size"]
    ]
    assert list(ours) == [(row.address, row.line) for row in rows if row.file == rows[0].file]


@pytest.mark.slow
@pytest.mark.needs("etcd")
def test_dependencies_are_not_own_code():
    packages = {function.name.partition(".")[0] for function in table_of(shutil.which("etcd")).functions}
    assert {"raft", "mvcc"} <= packages
    assert packages.isdisjoint({"fmt", "sync", "zap"})


def test_interpreter_is_refused():
    with pytest.raises(Unsupported, match="it is Python"):
        table_of(sys.executable)


def test_too_much_code_is_refused(monkeypatch):
    monkeypatch.setattr(reading, "CODE_MIB_MAX", 0)
    with pytest.raises(Unsupported, match="at most 0"):
        table_of("/bin/sh")


def test_cut_file_is_refused(tmp_path):
    shutil.copyfile("/bin/sh", path := tmp_path / "cut")
    path.write_bytes(path.read_bytes()[:-3000])
    with pytest.raises(Unsupported, match="cannot be read"):
        table_of(path)


def test_data_behind_code_gets_no_breakpoint():
    call, swap, leave = b"\xff\xd0", b"\x87\x07", b"\xc3"
    content = call + swap + leave + b"".join(Random(1).choices([call, swap, b"\xe8\x01\x02\x03\x04"], k=50))
    disassembler = Disassembler(Code("", 4096, 0, content), Symbols([], {}))
    places = disassembler.places_in(Symbol("f", "", 4096, len(content)))
    assert [place.address - 4096 for place in places] == [0, 4]


@pytest.mark.parametrize(
    ("symbol", "name"),
    [
        ("lookup.part.0", "lookup"),
        ("_ZL11next_ticketv", "next_ticket"),
        ("_ZN5redis4Hash3SetERKSs", "redis::Hash::Set"),
        ("_ZNK2DB5QueueIN3log5EntryELi12EE4sizeB5cxx11Ev", "DB::Queue::size"),
        ("_ZN2DB3LogC2Ev", "DB::Log"),
        ("_ZNSt6vectorIiSaIiEE9push_backERKi", "std::vector::push_back"),
        ("_ZN6server11next_ticket17h0123456789abcdefE", "server::next_ticket"),
        ("_ZN32_$LT$db..Log$u20$as$u20$Drop$GT$4drop17h0123456789abcdefE", "db::Log::drop"),
        ("_RNvCs15kBYyAo9fc_6server11next_ticket", "server::next_ticket"),
    ],
)
def test_symbols_become_readable(symbol, name):
    assert readable(symbol) == name
