"""Makes the stub's GPUs compute values. `STUB_COMPUTES=1` turns it on; see README.md.

Each operation first runs on the driver stub, where PyTorch's CUDA code checks it, chooses dtypes and strides, and
allocates. The stub's memory is host memory, so a CPU kernel then computes the values at the same addresses.

It is as hostile as a GPU may be:
- A stream does nothing until it is waited for, and its tasks own no memory. So a missing wait, a missing
  `record_stream`, or a pinned buffer that is changed too early gives wrong values. A CUDA graph replays addresses.
- `empty`, and the target of a copy that has not yet run, hold NaN.
- fp16 and bf16 are rounded after each operation, and TF32 (STUB_CAPABILITY=80) before each product.
- Division by a scalar multiplies by its reciprocal.

It cannot show what NVIDIA's kernels do (bugs, limits, order of sums, Winograd, sums in fp16), nor time, the overlap of
two kernels, copies between GPUs, graphs that span streams, RNNs, Triton, cuFFT or NVDEC. With STUB_MIB, every task runs
at once, because an allocator that is short of memory unmaps it. `print(tensor)` shows zeros: call `.cpu()` first.
"""

import atexit
import os
import threading
from collections import defaultdict, deque
from functools import partial

import numpy as np
import torch
from torch import Tag, Tensor
from torch.nn.functional import grid_sample, scaled_dot_product_attention
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils._pytree import tree_leaves, tree_map, tree_map_only

aten, CPU = torch.ops.aten, torch.device("cpu")
ONE_AT_A_TIME = threading.RLock()


class Queue:
    """The unfinished tasks of one stream."""

    def __init__(self):
        self.tasks = deque()
        self.captured = None  # the tasks of the graph that is being captured

    def launch(self, task):
        (self.tasks if self.captured is None else self.captured).append(task)

    def mark(self):
        """Return a function that runs the tasks that have been launched so far, and no more."""
        reached = threading.Event()
        self.tasks.append(reached.set)
        return partial(self.run_until, reached)

    def run_until(self, reached):
        with torch._C._DisableTorchDispatch(), torch._C.DisableTorchFunction(), torch.inference_mode():
            while not reached.is_set():
                with ONE_AT_A_TIME:
                    if not reached.is_set():
                        self.tasks.popleft()()

    def finish(self):
        self.mark()()


QUEUES = defaultdict(Queue)


def get_queue(stream=None, device=None):
    stream = torch.cuda.current_stream(device) if stream is None else stream
    return QUEUES[stream.device_index, stream.stream_id]


def finish_all():
    for queue in list(QUEUES.values()):
        queue.finish()


def alias(tensor):
    """Return a CPU tensor at the same address, which does not keep the memory allocated."""
    owner = tensor.untyped_storage()
    storage = torch._C._construct_storage_from_data_pointer(owner.data_ptr(), CPU, owner.nbytes())
    return torch.empty(0, dtype=tensor.dtype, device=CPU).set_(
        storage, tensor.storage_offset(), tensor.shape, tensor.stride()
    )


def to_host(value):
    if isinstance(value, Tensor):
        return alias(value) if value.is_cuda else value.clone()
    return CPU if isinstance(value, torch.device) else None if isinstance(value, torch.Generator) else value


def poison(view):
    view.untyped_storage().fill_(0xFF)


def round_to_tf32(tensor):
    is_factor = tensor.dtype == torch.float32 and tensor.dim() > 1
    return (tensor.view(torch.int32) + 0x1000 & -0x2000).view(torch.float32) if is_factor else tensor


def widen(tensor):
    return tensor.float() if tensor.dtype in (torch.float16, torch.bfloat16) else tensor


def attend(query, key, value, mask=None, _=None, dropout=0.0, is_causal=False, *__, scale=None):
    return scaled_dot_product_attention(query, key, value, mask, dropout, is_causal, scale=scale)


def attend_without_mask(query, key, value, *args, **kwargs):
    return attend(query, key, value, None, None, *args, **kwargs)


def sample_like_cudnn(maps, grid):
    if len(maps) > 65535:  # https://github.com/pytorch/pytorch/issues/88380
        raise RuntimeError("cuDNN error: CUDNN_STATUS_NOT_SUPPORTED")
    return grid_sample(maps, grid, align_corners=True)


def divide(function, multiply, tensor, scalar):
    return multiply(tensor, 1 / float(scalar)) if tensor.is_floating_point() and scalar else function(tensor, scalar)


CPU_KERNELS = {
    aten.cudnn_batch_norm: aten.native_batch_norm,
    aten.cudnn_grid_sampler: sample_like_cudnn,
    aten._softmax: lambda tensor, dim, _: tensor.softmax(dim),
    aten._log_softmax: lambda tensor, dim, _: tensor.log_softmax(dim),
    aten._scaled_dot_product_efficient_attention: attend,
    aten._scaled_dot_product_cudnn_attention: attend,
    aten._scaled_dot_product_flash_attention: attend_without_mask,
}
EMPTY = {aten.empty, aten.empty_like, aten.empty_strided, aten.empty_permuted, aten.new_empty, aten.new_empty_strided}
DIVISIONS = {aten.div.Tensor: torch.mul, aten.div_.Tensor: Tensor.mul_}
TF32_SETTINGS = {aten.convolution: torch.backends.cudnn.conv}
TF32_SETTINGS |= dict.fromkeys([aten.mm, aten.addmm, aten.bmm, aten.baddbmm], torch.backends.cuda.matmul)


def launch_kernel(queue, function, args, kwargs, outputs):
    kernel = CPU_KERNELS.get(function.overloadpacket, function)
    if function in DIVISIONS and not getattr(args[1], "is_cuda", False):
        kernel = partial(divide, function, DIVISIONS[function])
    setting = TF32_SETTINGS.get(function.overloadpacket)
    uses_tf32 = setting and setting.fp32_precision == "tf32" and torch.cuda.get_device_capability() >= (8, 0)
    widens = Tag.pointwise not in function.tags and not function._schema.is_mutable
    inputs, targets = tree_map(to_host, (args, kwargs)), [alias(output) for output in outputs]

    def compute():
        rounded = tree_map_only(Tensor, round_to_tf32, inputs) if uses_tf32 else inputs
        args, kwargs = tree_map_only(Tensor, widen, rounded) if widens else rounded
        values = [value for value in tree_leaves(kernel(*args, **kwargs)) if isinstance(value, Tensor)]
        for target, value in zip(targets, values, strict=False):
            if target is targets[0] or target.shape == value.shape:  # others are only for a backward pass
                target.copy_(value)

    queue.launch(compute)


def launch_copy(queue, target, source, non_blocking):
    host = next((tensor for tensor in (source, target) if not tensor.is_cuda), None)
    is_pinned = host is not None and hasattr(host.untyped_storage(), "is_page_locked")
    is_staged = host is source and not is_pinned  # the driver reads pageable memory before it returns
    views = alias(target), source.clone() if is_staged else alias(source)
    queue.launch(lambda kept=host: views[0].copy_(views[1]))  # the pinned allocator waits before it reuses a buffer
    if host is not None and not (non_blocking and (is_staged or is_pinned)):
        queue.finish()


def reads_values(function, args):
    """Whether PyTorch waits for values from the GPU, which the stub cannot give."""
    if function.overloadpacket in (aten.index, aten.index_put, aten.index_put_, aten._index_put_impl_):
        has_mask = any(index is not None and index.dtype == torch.bool for index in args[1])
        return has_mask and (function is aten.index.Tensor or args[2].is_cuda or args[2].numel() > 1)
    return Tag.dynamic_output_shape in function.tags or Tag.data_dependent_output in function.tags


def run_now(queue, device, function, args, kwargs):
    def upload(value):
        target = torch.empty_like(value, device=device)
        launch_copy(queue, target, value, non_blocking=False)
        return target

    torch.cuda.current_stream(device).synchronize()
    result = function(*tree_map(to_host, args), **tree_map(to_host, kwargs))
    return args[0] if function._schema.is_mutable else tree_map_only(Tensor, upload, result)


class ComputingGpu(TorchDispatchMode):
    _should_skip_dynamo = classmethod(lambda cls: False)  # saves its import

    def __torch_dispatch__(self, function, types, args=(), kwargs=None):
        kwargs, name = kwargs or {}, function.overloadpacket
        inputs = [leaf for leaf in tree_leaves((args, kwargs)) if isinstance(leaf, Tensor) and leaf.is_cuda]
        if inputs and reads_values(function, args):
            return run_now(get_queue(device=inputs[0].device), inputs[0].device, function, args, kwargs)
        result = function(*args, **kwargs)
        outputs = [leaf for leaf in tree_leaves(result) if isinstance(leaf, Tensor)]
        is_download = name is aten._to_copy and inputs and result.is_cpu
        if kwargs.get("pin_memory") or name is aten._pin_memory or (is_download and kwargs.get("non_blocking")):
            result.untyped_storage().is_page_locked = True
            if name in EMPTY or is_download:
                poison(result)
        on_gpu = [tensor for tensor in (*outputs, *inputs) if tensor.is_cuda]
        if not on_gpu:
            return result
        queue = get_queue(device=on_gpu[0].device)
        storages = [tensor.untyped_storage() for tensor in inputs]
        is_view = not function._schema.is_mutable and all(
            any(o.untyped_storage() is s for s in storages) for o in outputs
        )
        if name is aten.record_stream:
            queue = get_queue(args[1])
            storages[0].users = {queue, *getattr(storages[0], "users", ())}
        elif is_view or Tag.inplace_view in function.tags or name is aten.set_:
            return result
        elif name is aten._to_copy:
            launch_copy(queue, result, args[0], kwargs.get("non_blocking"))
        elif name is aten.copy_ and isinstance(args[1], Tensor):
            launch_copy(queue, *args[:2], non_blocking=args[2:] == (True,))
        elif name in EMPTY:
            queue.launch(partial(poison, alias(result)))
        else:
            launch_kernel(queue, function, args, kwargs, outputs)
        # After `record_stream`, the allocator does not reuse memory until that stream is done with it.
        if kept := [storage for storage in storages if queue in getattr(storage, "users", ())]:
            queue.tasks.append(kept.clear)
        if "STUB_MIB" in os.environ:
            queue.finish()
        return result


def follow(owner, name, action):
    """After each call of a function of PyTorch, call `action` with the same arguments."""
    original = getattr(owner, name)

    def followed(*args, **kwargs):
        result = original(*args, **kwargs)
        action(*args, **kwargs)
        return result

    setattr(owner, name, followed)


def precede(owner, name, action):
    """Before each call of a function of PyTorch, call `action` without arguments."""
    original = getattr(owner, name)

    def preceded(*args, **kwargs):
        action()
        return original(*args, **kwargs)

    setattr(owner, name, preceded)


def begin_capture(graph, *args, **kwargs):
    graph.tasks = get_queue().captured = []


def end_capture():
    get_queue().captured = None


def install():
    """Turn the stub's GPUs into computing ones. Call it before any other thread has started."""
    Event, Stream, Graph = torch.cuda.Event, torch.cuda.Stream, torch.cuda.CUDAGraph
    Event.arrive = staticmethod(lambda: None)
    follow(Event, "record", lambda event, stream=None: setattr(event, "arrive", get_queue(stream).mark()))
    follow(Event, "wait", lambda event, stream=None: get_queue(stream).launch(event.arrive))
    for name in ("synchronize", "query"):  # the stub answers every query with "done"
        follow(Event, name, lambda event: event.arrive())
        follow(Stream, name, lambda stream: get_queue(stream).finish())
    follow(torch._C, "_cuda_synchronize", finish_all)
    follow(Graph, "capture_begin", begin_capture)
    follow(Graph, "replay", lambda graph: get_queue().tasks.extend(graph.tasks))
    precede(Graph, "capture_end", end_capture)
    precede(torch._C, "_cuda_emptyCache", finish_all)  # `cudaFree` waits for the GPU
    np.array_equal = np._core.numeric.array_equal  # undoes the stub's leniency

    # As without a mode, composite operations decompose in C++, also in inference mode.
    install.library = torch.library.Library("aten", "IMPL")
    list_operations = torch._C._dispatch_get_registrations_for_dispatch_key
    others = {name for key in ("CUDA", "CompositeExplicitAutograd") for name in list_operations(key)}
    for name in set(list_operations("CompositeImplicitAutograd")) - others:
        if name.startswith("aten::"):
            install.library.impl(name, torch.library.fallthrough_kernel, "Python")

    def enter():
        torch._C._set_only_lift_cpu_tensors(True)  # `torch.tensor([…], device=…)` would hide its copy from a mode
        torch._C._push_on_torch_dispatch_stack(ComputingGpu())
        return partial(torch._C._pop_torch_dispatch_stack, None)

    run_thread = threading.Thread._bootstrap_inner

    def run_with_mode(thread):
        leave = enter()
        run_thread(thread)
        leave()

    threading.Thread._bootstrap_inner = run_with_mode
    atexit.register(enter())
