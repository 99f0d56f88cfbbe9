using System.Diagnostics;
using Regatta.Testing.Simulation.Scheduling;

namespace Regatta.Testing.Simulation;

/// <summary>Gives each process of a world a <see cref="RecoveryProbe"/>, and says when to read it.</summary>
public static class RecoveryMonitor
{
    /// <param name="started">Called for each process, before its first decision is read.</param>
    /// <param name="poll">Called for each living process after each piece of work, and when its recovery enters a phase.</param>
    public static void Start(World world, Action<RecoveryProbe> started, Action<RecoveryProbe> poll)
    {
        List<(Machine Machine, IServiceProvider Parts)> built = [];
        List<RecoveryProbe> probes = [];
        world.Resources.Add(DiagnosticListener.AllListeners.Subscribe(new HostListener((machine, parts) => built.Add((machine, parts)))));
        world.Scheduler.Stepped += (_, _) => PollAll();
        world.PhaseEntered += (_, _) => PollAll();

        void PollAll()
        {
            foreach ((Machine machine, IServiceProvider parts) in built)
            {
                Node node = world.Sites.SelectMany(static site => site.Nodes).Single(node => node.Machine == machine);
                if (node.Process!.Died.IsCancellationRequested)
                    continue;
                probes.Add(new RecoveryProbe(node, parts, node.Process.Died));
                started(probes[^1]);
            }

            built.Clear();
            probes.RemoveAll(static probe => probe.HasDied);
            probes.ForEach(poll);
        }
    }
}
