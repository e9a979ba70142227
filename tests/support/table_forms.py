"""Table and list formats from people, programs and datasets, with the videos that each should yield.

The datasets are imitated in two or three lines: their columns and spelling, not their content.
"""

import io
import json
from dataclasses import dataclass

from video_features import Video

SEGMENTS = [Video("a.mp4", 1.5, 4), Video("b c.mp4", 62.5, 65)]
FULL_VIDEOS = [Video("a.mp4"), Video("b c.mp4")]
TABLE = "path,start_seconds,end_seconds\na.mp4,1.5,4\nb c.mp4,62.5,65\n"
LIST = "a.mp4\nb c.mp4\n"
OBJECTS = [{"path": "a.mp4", "start": 1.5, "end": 4}, {"path": "b c.mp4", "start": 62.5, "end": 65}]


@dataclass(frozen=True)
class Form:
    """A file's content, the expected videos, and the settings needed to read it."""

    content: bytes
    videos: list[Video]
    video_root: str | None = None
    source_fps: float | None = None


def text(content: str, videos: list[Video], video_root: str | None = None, source_fps: float | None = None) -> Form:
    return Form(content.encode(), videos, video_root, source_fps)


def encodings(name: str, content: str, videos: list[Video]) -> dict[str, Form]:
    """The same text in each encoding and with each end of line."""
    marked = {
        "utf-8": b"",
        "utf-8-sig": b"",
        "utf-16": b"",
        "utf-16-be": b"\xfe\xff",
        "utf-32": b"",
    }
    saved = {f"{name}, {encoding}": mark + content.encode(encoding) for encoding, mark in marked.items()}
    for ends, end in {"CRLF": "\r\n", "CR": "\r", "no last line end": "\n"}.items():
        saved[f"{name}, {ends}"] = (content.rstrip("\n") if end == "\n" else content).replace("\n", end).encode()
    return {name: Form(content, videos) for name, content in saved.items()}


def separated(separator: str, content: str = TABLE) -> str:
    return content.replace(",", separator)


def with_header(header: str, row: str = "a.mp4,1.5,4") -> str:
    return f"{header}\n{row}\n"


ONE = [Video("a.mp4", 1.5, 4)]

FORMS: dict[str, Form] = {
    **encodings("list", LIST, FULL_VIDEOS),
    **encodings("table", TABLE, SEGMENTS),
    **encodings("tabs", separated("\t"), SEGMENTS),
    **encodings("JSON", json.dumps(OBJECTS, indent=2) + "\n", SEGMENTS),
    # Separators, quotes, and what spreadsheets add.
    "semicolons": text(separated(";"), SEGMENTS),
    "bars": text(separated(" | "), SEGMENTS),
    "semicolons and decimal commas": text(separated(";").replace(".5", ",5"), SEGMENTS),
    "semicolons and three decimals": text("path;start;end\na.mp4;1,500;4,000\n", ONE),
    "tabs and decimal commas": text("path\tstart\tend\na.mp4\t1,5\t4,0\n", ONE),
    "spaces after commas": text(separated(", "), SEGMENTS),
    "spaces": text('video   start  end\na.mp4   1.5    4\n"b c.mp4" 62.5   65\n', SEGMENTS),
    "all cells in quotes": text('"path","start","end"\n"a.mp4","1.5","4"\n"b c.mp4","62.5","65"\n', SEGMENTS),
    "names with separators": text(
        'path;start\n"a;b.mp4";1\n"say ""hi"".mp4";2\n', [Video("a;b.mp4", 1.0), Video('say "hi".mp4', 2.0)]
    ),
    "a cell of two lines": text('path,text,start,end\na.mp4,"one\ntwo",1.5,4\nb c.mp4,,62.5,65\n', SEGMENTS),
    "empty columns and rows": text("path,start,end,,\n,,,,\na.mp4,1.5,4,,\n\n,,,,\nb c.mp4,62.5,65,,\n", SEGMENTS),
    "the separator in the first line": text("sep=;\r\npath;start;end\r\na.mp4;1,5;4\r\n", ONE),
    "an index from pandas": text(",path,start,end\n0,a.mp4,1.5,4\n1,b c.mp4,62.5,65\n", SEGMENTS),
    "a title that might be a column": text(f"Videos\n\n{TABLE}", SEGMENTS),
    "two titles": text(f"Videos\nClips of the project\n{TABLE}", SEGMENTS),
    "a title": text(f"Clips of the project\n\n{TABLE}", SEGMENTS),
    "a title in a spreadsheet": text(f"Clips, 2026,,\nby me,,\n,,\n{TABLE}", SEGMENTS),
    "comments": text(f"# made by hand\n#TYPE Clip\n{TABLE}# a.mp4,7,8\n#the end\n", SEGMENTS),
    "the header in a comment": text(f"#{TABLE}", SEGMENTS),
    "the header again": text(TABLE.replace("b c", "path,start_seconds,end_seconds\nb c"), SEGMENTS),
    "one column": text(f"path\n{LIST}", FULL_VIDEOS),
    "one column in quotes": text('"filename"\n"a.mp4"\n"b, c.mp4"\n', [Video("a.mp4"), Video("b, c.mp4")]),
    # Lists.
    "odd names": text(
        'a, b;c.mp4\n#1.mp4\nit\'s "one".mp4\n[x] y.mp4\nhttps://example.org/c,d.mp4?a=1;b\n{a}.mp4\n  a  b.mp4 \n',
        [
            *(Video("a, b;c.mp4"), Video("#1.mp4"), Video('it\'s "one".mp4'), Video("[x] y.mp4")),
            *(Video("https://example.org/c,d.mp4?a=1;b"), Video("{a}.mp4"), Video("a  b.mp4")),
        ],
    ),
    "odd names first": text("[1] a.mp4\n#1.mp4\n", [Video("[1] a.mp4"), Video("#1.mp4")]),
    "a name with a separator first": text("#1, 2;3.mp4\na.mp4\n", [Video("#1, 2;3.mp4"), Video("a.mp4")]),
    "folders": text("frames one\nframes,two\nvideo\n", [Video("frames one"), Video("frames,two"), Video("video")]),
    "paths as Windows copies them": text('"a.mp4"\n"b c.mp4"\n', FULL_VIDEOS),
    "names like columns": text(
        "My clips\nVideo, part 2\nstart\n", [Video("My clips"), Video("Video, part 2"), Video("start")]
    ),
    "a list for FFmpeg": text("file 'a.mp4'\nfile 'b c.mp4'\n", FULL_VIDEOS),
    "a list with comments": text(f"# my videos\n{LIST}", FULL_VIDEOS),
    "a playlist": text("#EXTM3U\n#EXTINF:12,A film\na.mp4\n#EXTINF:3,Another\nb c.mp4\n", FULL_VIDEOS),
    # JSON.
    "JSON in one line": text(json.dumps(OBJECTS), SEGMENTS),
    "JSON Lines": text("\n".join(map(json.dumps, OBJECTS)) + "\n\n", SEGMENTS),
    "JSON Lines, one line": text(json.dumps(OBJECTS[0]) + "\n", ONE),
    "JSON Lines of paths": text('"a.mp4"\n"b c.mp4"\n', FULL_VIDEOS),
    "JSON, paths": text('["a.mp4", "b c.mp4"]', FULL_VIDEOS),
    "JSON below a comment": text(f"// exported\n{json.dumps(OBJECTS)}", SEGMENTS),
    "JSON, one object": text('{"path": "a.mp4", "start": "00:01.5", "end": 4}', ONE),
    "JSON, objects by name": text(json.dumps({"x": OBJECTS[0], "y": OBJECTS[1]}), SEGMENTS),
    "JSON, a table in an object": text(json.dumps({"version": 1, "info": {"by": "me"}, "clips": OBJECTS}), SEGMENTS),
    "JSON, splits": text(json.dumps({"train": {"x": OBJECTS[0]}, "val": {"y": OBJECTS[1]}}), SEGMENTS),
    "JSON, splits and more": text(
        '{"version": 1, "tags": ["x"], "train": ["a.mp4"], "val": [{"url": "b c.mp4"}]}', FULL_VIDEOS
    ),
    "JSON, a database": text('{"database": {"a.mp4": {"subset": "x"}, "b c.mp4": {"subset": "x"}}}', FULL_VIDEOS),
    "JSON, a pair": text('[{"video": "a.mp4", "timestamp": [1.5, 4.0], "caption": "x"}]', ONE),
    "pandas, columns": text(
        '{"path":{"0":"a.mp4","1":"b c.mp4"},"start":{"0":1.5,"1":62.5},"end":{"0":4,"1":65}}', SEGMENTS
    ),
    "pandas, index": text(json.dumps({"0": OBJECTS[0], "1": OBJECTS[1]}), SEGMENTS),
    "pandas, list": text('{"path": ["a.mp4", "b c.mp4"], "start": [1.5, 62.5], "end": [4, 65]}', SEGMENTS),
    # Names of columns.
    **{
        header: text(with_header(header), ONE)
        for header in (
            *("video,start,end", "File,Begin,Stop", "filename,time_start,time_end", "video_path,onset,offset"),
            *("Video Path,Start Time (s),End Time (s)", "videoPath,startTime,endTime", "file_name,start_sec,stop_sec"),
            *("media,from,to", "path,in,out", "path,t0,t1", "path,tmin,tmax", "clip,clip_start,clip_end"),
            *("Name of the file,start.seconds,end.seconds", "FILE,STARTTIME,ENDTIME", "path,begin_timestamp,t_end"),
            *(
                "Datei,von,bis",
                "Datei,Beginn,Ende",
                "fichier,début,fin",
                "video,inicio,fin",
                "path,Start in s,End in seconds",
            ),
            *("Datei,Start,End", "name,startSec,stopSec", "url,ss,to", "Media file name,Start (s),Stop (s)"),
        )
    },
    **{
        header: text(with_header(header, row), ONE)
        for header, row in {
            "path,start_seconds,duration": "a.mp4,1.5,2.5",
            "path,start,length": "a.mp4,1.5,2.5",
            "audio_filepath,duration,offset": "a.mp4,2.5,1.5",
            "path,start,end,duration": "a.mp4,1.5,4,60",
            "onset,duration,trial_type,stim_file": "1.5,2.5,faces,a.mp4",
            "path,start,duration,time_offset": "a.mp4,1.5,2.5,0",
            "path,start_ms,end_ms": "a.mp4,1500,4000",
            "path,start_ms,duration (ms)": "a.mp4,1500,2500",
            "path,start_frame,stop_frame,fps": "a.mp4,45,120,30",
            "path,first_frame,last_frame,frame_rate": "a.mp4,45,120,30000/1000",
            "path,start,end,start_frame,end_frame": "a.mp4,1.5,4,7,8",
            "path,label,start,split,end,caption": 'a.mp4,dog,1.5,train,4,"a dog, running"',
            "path,segment": 'a.mp4,"[1.5, 4]"',
            "path,time": "a.mp4,1.5-4",
            "Datei,Beginn,Dauer": "a.mp4,1.5,2.5",
            "path,start_min,end_min": "a.mp4,0.025,4 s",
            "path,start_index,end_index,fps": "a.mp4,45,120,30",
            "path,Start (hh:mm:ss),End (hh:mm:ss)": "a.mp4,00:00:01.5,00:00:04",
            "file,Begin Time - hh:mm:ss.ms,Begin Time - ss.msec,End Time - hh:mm:ss.ms,End Time - ss.msec": (
                "a.mp4,00:00:01.500,1.5,00:00:04.000,4.0"  # ELAN
            ),
        }.items()
    },
    # Both times in a cell.
    **{
        f"{header}: {cell}": text(f"path\t{header}\na.mp4\t{cell}\nb c.mp4\t\n", [*ONE, Video("b c.mp4")])
        for header, cell in {
            **dict.fromkeys(("start_end", "Start - End", "from-to", "In/Out", "clip_time", "moment"), "1.5-4"),
            **dict.fromkeys(("temporal_segment", "gt_window", "ts"), "[1.5, 4]"),
            "segment": "[1.5 4. ]",
            "time": "00:00:01,500 --> 00:00:04,000",
            "Time": "1.5s – 4s",
            "span": "0:01.5 bis 0:04",
            "segment_ms": "1500-4000",
        }.items()
    },
    "both times in a later row": text("path,segment\nb c.mp4,\na.mp4,1.5-4\n", [Video("b c.mp4"), *ONE]),
    "JSON, both times in an object": text('{"path": "a.mp4", "segment": {"start_ms": 1500, "end_ms": 4000}}', ONE),
    "JSON, a video in an object": text('{"video": {"path": "a.mp4"}, "start": 1.5, "end": 4}', ONE),
    # What programs add or leave out.
    "an index from pandas, tabs": text("\tpath\tnote\n0\ta.mp4\t\n1\tb c.mp4\tx\n", FULL_VIDEOS),
    "numbers of rows from R": text(
        '"path" "start" "end"\n"1" "a.mp4" 1.5 4\n"7" "b c.mp4" "" ""\n', [*ONE, FULL_VIDEOS[1]]
    ),
    "no values": text("path,start,end,id\na.mp4,,,NA\nb c.mp4,,,None\n", FULL_VIDEOS),
    "no times, but the length of the video": text("path,start,end,duration\na.mp4,,,60\nb c.mp4,,,9\n", FULL_VIDEOS),
    "labels after spaces": text('path label\na.mp4 3\n"b c.mp4" 4\n', FULL_VIDEOS),
    "a cell like a comment": text("tag,path\n# dog,a.mp4\nx,b c.mp4\n", FULL_VIDEOS),
    "a comment above one known column": text("# by me\nvideo,label\na.mp4,x\nb c.mp4,y\n", FULL_VIDEOS),
    "a comment above one column": text(f"# by me\nvideo\n{LIST}", FULL_VIDEOS),
    "a title above one known column": text("My clips\nvideo,label\na.mp4,x\nb c.mp4,y\n", FULL_VIDEOS),
    "PowerShell": text('#TYPE Selected.System.IO.FileInfo\n"FullName"\n"a.mp4"\n"b c.mp4"\n', FULL_VIDEOS),
    "joined files": text("a.mp4\n\ufeffb c.mp4\n", FULL_VIDEOS),
    "videos and their audio": text("video,audio_path\na.mp4,a.wav\nb c.mp4,b.wav\n", FULL_VIDEOS),
    "a playlist with names of files": text("#EXTINF:12,a.mp4\na.mp4\n#EXTINF:3,b c.mp4\nb c.mp4\n", FULL_VIDEOS),
    "JSON, splits that name videos otherwise": text(
        '{"train": [{"video": "a.mp4"}], "val": [{"name": "b c.mp4"}]}', FULL_VIDEOS
    ),
    "JSON, numbered": text('{"videos": [{"id": 1, "name": "a.mp4"}]}', [Video("a.mp4", id="1")]),
    "JSON, ids in splits": text(
        '{"train": ["x", "y"], "val": ["z"]}', [Video(f"in/{k}.mp4") for k in "xyz"], "in/{id}.mp4"
    ),
    "numbers with decimals in a pattern": text(
        "id,time_start,time_end\n007,1.0,30.000\n",
        [Video("007_000001_000030.mp4")],
        "{id}_{time_start:06d}_{time_end:06d}.mp4",
    ),
    "frames at a rate that the user gives": text("path,start_frame,end_frame\na.mp4,36,96\n", ONE, source_fps=24),
    # Times.
    **{
        f"{start} to {end}": text(f"path;start;end\na.mp4;{start};{end}\n", [Video("a.mp4", 62.5, 3725)])
        for start, end in (
            *(("62.5", "3725"), ("01:02.5", "62:05"), ("1:02.500", "1:02:05"), ("00:01:02.500", "01:02:05.000")),
            *(("00:01:02,500", "01:02:05,000"), ("62.5s", "3725 s"), ("62500 ms", "62m 5s"), ("1m2.5s", "1h2m5s")),
            *(
                ("0 days 00:01:02.500000", "0 days 01:02:05"),
                ("PT1M2.5S", "P0DT1H2M5S"),
                ("62,5", "3.725e3"),
                ("６２．５", "3.725,00"),
            ),
        )
    },
    "an edit decision list": text(
        "TITLE: x\nFCM: NON-DROP FRAME\n\n001  AX  V  C  00:00:01:15 00:00:04:00 00:00:00:00 00:00:02:15\n"
        "* FROM CLIP NAME: a.mp4\n\n002  AX AA/V  D 024 00:01:02:15 00:01:05:00 00:00:02:15 00:00:05:00\n"
        "* FROM CLIP NAME: b c.mp4\n",
        SEGMENTS,
        source_fps=30,
    ),
    "a timecode": text("path,start,end,fps\na.mp4,00:00:01:15,00:00:04:00,30\n", ONE),
    # Datasets.
    "Kinetics": text(
        "label,youtube_id,time_start,time_end,split,is_cc\n"
        'zumba,-AbcdefghiJ,1,11,train,0\n"a, b",abcdefghij_,40,50,val,1\n',
        [Video("videos/-AbcdefghiJ.mp4", 1, 11), Video("videos/abcdefghij_.mp4", 40, 50)],
        "videos/{youtube_id}.mp4",
    ),
    "Kinetics, cut": text(
        "label,youtube_id,time_start,time_end,split\nzumba,-AbcdefghiJ,1,11,train\n",
        [Video("videos/zumba/-AbcdefghiJ_000001_000011.mp4")],
        "videos/{label}/{youtube_id}_{time_start:06d}_{time_end:06d}.mp4",
    ),
    "AVA": text(
        "-AbcdefghiJ,0902,0.077,0.151,0.283,0.811,80,1\n-AbcdefghiJ,0903,0.1,0.2,0.3,0.4,9,1\n",
        [Video("ava/-AbcdefghiJ.mkv")] * 2,
        "ava/{video_id}.mkv",
    ),
    "EPIC-Kitchens": text(
        "narration_id,participant_id,video_id,narration_timestamp,start_timestamp,stop_timestamp,start_frame,stop_frame,"
        "narration,verb,verb_class,noun,noun_class,all_nouns,all_noun_classes\n"
        "P01_01_0,P01,P01_01,00:00:01.089,00:00:00.14,00:00:03.37,8,202,open door,open,3,door,3,['door'],[3]\n"
        "P01_01_1,P01,P01_01,00:00:05,00:01:05.20,00:01:06.00,312,360,put,put,1,plate,2,\"['a', 'b']\",\"[2, 4]\"\n",
        [Video("P01/P01_01.MP4", 0.14, 3.37), Video("P01/P01_01.MP4", 65.2, 66)],
        "{participant_id}/{video_id}.MP4",
    ),
    "ActivityNet": text(
        '{"version": "1.3", "taxonomy": [{"nodeId": 1, "nodeName": "x", "parentId": 0}], "database": {"abcdefghij_": {'
        '"duration": 82.7, "subset": "training", "url": "https://www.youtube.com/watch?v=abcdefghij_", '
        '"annotations": [{"segment": [1.5, 4.0], "label": "x"}]}}}',
        [Video("videos/v_abcdefghij_.mp4")],
        "videos/v_{id}.mp4",
    ),
    "ActivityNet Captions": text(
        '{"v_abcdefghij_": {"duration": 82.7, "timestamps": [[0.8, 19.9], [2, 4]], "sentences": ["a", "b"]}}',
        [Video("videos/v_abcdefghij_.mp4")],
        "videos/{id}.mp4",
    ),
    "Charades": text(
        "id,subject,scene,quality,actions,length\n3ABCD,X1Y2,Kitchen,6,c077 12.1 18.0,30.4\n",
        [Video("videos/3ABCD.mp4", 12.1, 18)],
        "videos/{id}.mp4",
    ),
    "Charades-STA": text(
        "3ABCD 24.3 30.4##person opens a door.\nABC12 0.0 9##a, b\n",
        [Video("videos/3ABCD.mp4", 24.3, 30.4), Video("videos/ABC12.mp4", 0, 9)],
        "videos/{video}.mp4",
    ),
    "QVHighlights": text(
        '{"qid": 1, "query": "x", "duration": 150, "vid": "abc_360.0_510.0", "relevant_clip_ids": [1], '
        '"relevant_windows": [[2, 4]]}\n'
        '{"qid": 2, "query": "y", "duration": 150, "vid": "def_60.0_210.0", "relevant_windows": [[2, 4], [8, 9]]}\n',
        [Video("videos/abc_360.0_510.0.mp4"), Video("videos/def_60.0_210.0.mp4")],
        "videos/{vid}.mp4",
    ),
    "AudioSet": text(
        "# Segments csv created Sun Mar  5 10:54:31 2017\n# num_ytids=2, num_segs=2, num_unique_labels=3\n"
        '# YTID, start_seconds, end_seconds, positive_labels\n--AbcdefghI, 30.000, 40.000, "/m/09x0r,/t/dd00088"\n'
        'abcdefghij_, 0.000, 10.000, "/m/1"\n',
        [Video("--AbcdefghI.wav", 30, 40), Video("abcdefghij_.wav", 0, 10)],
        "{YTID}.wav",
    ),
    "VGGSound": text(
        '---AbcdefgH,1,people marching,test\nabcdefghij_,30,"playing violin, fiddle",train\n',
        [Video("videos/---AbcdefgH.mp4", 1, 11), Video("videos/abcdefghij_.mp4", 30, 40)],
        "videos/{youtube_id}.mp4",
    ),
    "VGGSound, cut": text(
        "---AbcdefgH,1,people marching,test\n",
        [Video("videos/---AbcdefgH_000001.mp4")],
        "videos/{youtube_id}_{start_seconds:06d}.mp4",
    ),
    "MSR-VTT": text(
        '{"info": {"year": 2016}, "sentences": [{"caption": "x", "video_id": "video0", "sen_id": 1}],'
        ' "videos": [{"video_id": "video0", "url": "https://www.youtube.com/watch?v=abc", "split": "train", "id": 0}]}',
        [Video("videos/video0.mp4")] * 2,  # once in each table; what is listed twice is done once
        "videos/{video_id}.mp4",
    ),
    # A folder alone.
    "a folder of videos": text(TABLE, [Video("in/a.mp4", 1.5, 4), Video("in/b c.mp4", 62.5, 65)], "in"),
    "object storage": text(
        LIST + "/x/c.mp4\n", [Video("s3://b/in/a.mp4"), Video("s3://b/in/b c.mp4"), Video("/x/c.mp4")], "s3://b/in/"
    ),
    "names without extensions": text("a\nb c\n", [Video("in/a.mp4"), Video("in/b c.mp4")], "in/{path}.mp4"),
}


def workbook(rows: list[list[object]], formats: dict[str, str] | None = None) -> bytes:
    """Return an Excel workbook whose second sheet has these rows. `formats` maps cells to number formats."""
    import openpyxl

    book = openpyxl.Workbook()
    book.active.append(["Exported from a program"])
    sheet = book.create_sheet("clips")
    for row in rows:
        sheet.append(row)
    for cell, number_format in (formats or {}).items():
        sheet[cell].number_format = number_format
    book.save(file := io.BytesIO())
    return file.getvalue()
