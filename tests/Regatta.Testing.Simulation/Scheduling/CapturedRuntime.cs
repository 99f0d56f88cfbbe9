using System.Collections.Concurrent;
using System.Reflection;

namespace Regatta.Testing.Simulation.Scheduling;

/// <summary>
/// Takes the thread pool's queue and <see cref="Random.Shared"/> away from the runtime, for the rest of the process. Every continuation
/// ends up in that queue, also those inside the framework, so none can escape to another thread.
/// </summary>
/// <remarks>This is the only use of private members of the runtime. If one changes, the simulator fails at its start.</remarks>
internal static class CapturedRuntime
{
    private const BindingFlags Private = BindingFlags.NonPublic | BindingFlags.Static | BindingFlags.Instance;

    private static readonly object Pool = Field(typeof(ThreadPool), "s_workQueue").GetValue(null)!;
    private static readonly FieldInfo Generator = Field(Random.Shared.GetType(), "t_random");

    private static readonly Action<object, Thread> Dispatch =
        (Pool.GetType().GetMethod("DispatchWorkItem", Private) ?? throw Missing("DispatchWorkItem"))
            .CreateDelegate<Action<object, Thread>>();

    private static readonly ExecutionContext Plain = ExecutionContext.Capture()!;

    static CapturedRuntime()
    {
        if (ThreadPool.ThreadCount > 0 || !ThreadPool.SetMinThreads(1, 1) || !ThreadPool.SetMaxThreads(1, 1))
            throw new InvalidOperationException("the simulator needs a process that has not used the thread pool");
        // The pool's only thread never returns from this item.
        using ManualResetEventSlim parked = new();
        ThreadPool.UnsafeQueueUserWorkItem(_ => { parked.Set(); new ManualResetEvent(false).WaitOne(); }, null);
        parked.Wait();
    }

    public static ConcurrentQueue<object> Queue { get; } = (ConcurrentQueue<object>)Field(Pool.GetType(), "workItems").GetValue(Pool)!;

    public static void Execute(object item)
    {
        Dispatch(item, Thread.CurrentThread);
        ExecutionContext.Restore(Plain);
    }

    /// <summary>Seeds <see cref="Random.Shared"/> for this thread.</summary>
    public static void Seed(Random source)
    {
        _ = Random.Shared.Next();
        for (int word = 0; word < 4; word++)
            Field(Generator.FieldType, $"_s{word}").SetValue(Generator.GetValue(null), (ulong)source.NextInt64());
    }

    /// <summary>Runs work that uses threads and timers of its own, such as OpenTelemetry's exporter, while the simulation waits.</summary>
    public static Task RunAlone(Func<Task> work)
    {
        object[] waiting = [.. Queue];
        Queue.Clear();
        Task running = work();
        while (!running.IsCompleted || !Queue.IsEmpty)
        {
            if (Queue.TryDequeue(out object? item))
                Execute(item);
            else
                Thread.Yield();
        }
        StopRealTimers();
        Array.ForEach(waiting, Queue.Enqueue);
        return running;
    }

    private static void StopRealTimers()
    {
        Type queues = Type.GetType("System.Threading.TimerQueue", throwOnError: true)!;
        foreach (object queue in (Array)Field(queues, "<Instances>k__BackingField").GetValue(null)!)
        {
            while ((Field(queues, "_longTimers").GetValue(queue) ?? Field(queues, "_shortTimers").GetValue(queue)) is ITimer timer)
                timer.Dispose();
        }
    }

    private static FieldInfo Field(Type type, string name) => type.GetField(name, Private) ?? throw Missing(name);

    private static NotSupportedException Missing(string name) => new($"this version of .NET has no '{name}': update CapturedRuntime");
}
