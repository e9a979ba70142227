"""The comparison of outputs: how two outputs differ, and whether a use allows that.

differences.py   `diff` lists the differences of two sets of settings, each with its effect
policies.py      the effects that each use allows
decoding.py      whether other decoding corrections change a video
final_clips.py   whether another `tail` changes the clips of a video
comparer.py      applies a policy to saved outputs, video by video
one_kind.py      whether many outputs hold one kind of value
explain.py       turns differences into messages
"""
