using Microsoft.Extensions.Hosting;

namespace Regatta.Client.Hosting;

/// <summary>Runs before the host starts any service, even one that was registered earlier. If it throws, the host does not start.</summary>
internal sealed class StartupStep(Func<CancellationToken, Task> run) : IHostedLifecycleService
{
    public Task StartingAsync(CancellationToken cancellationToken) => run(cancellationToken);

    public Task StartAsync(CancellationToken cancellationToken) => Task.CompletedTask;

    public Task StartedAsync(CancellationToken cancellationToken) => Task.CompletedTask;

    public Task StoppingAsync(CancellationToken cancellationToken) => Task.CompletedTask;

    public Task StopAsync(CancellationToken cancellationToken) => Task.CompletedTask;

    public Task StoppedAsync(CancellationToken cancellationToken) => Task.CompletedTask;
}
