using System.Diagnostics;
using Microsoft.Extensions.Hosting;
using Regatta.Server.Composition;
using Regatta.Testing.Simulation.Scheduling;

namespace Regatta.Testing.Simulation;

/// <summary>
/// Receives the diagnostic event "HostBuilt" of .NET. It has a node's services before the start, during which the node already decides
/// whether it may write.
/// </summary>
internal sealed class HostListener(Action<Machine, IServiceProvider> onBuilt)
    : IObserver<DiagnosticListener>, IObserver<KeyValuePair<string, object?>>
{
    public void OnNext(DiagnosticListener value)
    {
        if (value.Name == "Microsoft.Extensions.Hosting")
            value.Subscribe(this);
    }

    public void OnNext(KeyValuePair<string, object?> value)
    {
        if (value is { Key: "HostBuilt", Value: IHost host } && host.Services.Get<TimeProvider>() is Machine machine)
            onBuilt(machine, host.Services);
    }

    public void OnCompleted()
    {
    }

    public void OnError(Exception error)
    {
    }
}
