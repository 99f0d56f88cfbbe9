using System.Diagnostics.CodeAnalysis;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;

namespace Regatta.Node.Composition;

/// <summary>Dependency injection helpers that register and resolve the components of a node. Every component is a singleton.</summary>
internal static class ServiceCollections
{
    // Tells the native compiler what to keep.
    private const DynamicallyAccessedMemberTypes Constructors = DynamicallyAccessedMemberTypes.PublicConstructors;

    public static T Get<T>(this IServiceProvider parts)
        where T : notnull => parts.GetRequiredService<T>();

    /// <summary>Calls the constructor with these arguments, and finds the others among the parts.</summary>
    public static T Create<[DynamicallyAccessedMembers(Constructors)] T>(this IServiceProvider parts, params object[] arguments) =>
        ActivatorUtilities.CreateInstance<T>(parts, arguments);

    public static IServiceCollection Add<[DynamicallyAccessedMembers(Constructors)] T>(this IServiceCollection services)
        where T : class => services.AddSingleton<T>();

    /// <summary>Adds a step of the start. Everything that is added later starts after it has completed.</summary>
    public static IServiceCollection AddStartStep<T>(this IServiceCollection services, Func<T, CancellationToken, Task> step)
        where T : notnull => services.AddSingleton<IHostedService>(parts => new StartStep(token => step(parts.Get<T>(), token)));

    /// <summary>
    /// Adds work that runs until it is done or the node stops. The start goes on when it waits for the first time. If it fails, the node
    /// stops.
    /// </summary>
    public static IServiceCollection AddLoop<T>(this IServiceCollection services, Func<T, Func<CancellationToken, Task>> loop)
        where T : notnull => services.AddSingleton<IHostedService>(
            parts => new Loop(typeof(T).Name, token => loop(parts.Get<T>())(token), parts.Get<LoopFailure>()));

    /// <summary>A hosted service that runs one step of the node's startup. Later services start after it has completed.</summary>
    private sealed class StartStep(Func<CancellationToken, Task> step) : IHostedService
    {
        public Task StartAsync(CancellationToken cancellationToken) => step(cancellationToken);

        public Task StopAsync(CancellationToken cancellationToken) => Task.CompletedTask;
    }

    /// <summary>A hosted service that runs a background task until the node stops, and then waits for it to end.</summary>
    private sealed class Loop(string name, Func<CancellationToken, Task> run, LoopFailure failure) : IHostedService, IDisposable
    {
        private readonly CancellationTokenSource _stopping = new();
        private Task _running = Task.CompletedTask;

        public Task StartAsync(CancellationToken cancellationToken)
        {
            _running = SuperviseAsync(run(_stopping.Token));
            return Task.CompletedTask;
        }

        // It must have ended before its parts are disposed, also if the stop is cut short.
        public async Task StopAsync(CancellationToken cancellationToken)
        {
            await _stopping.CancelAsync();
            await _running;
        }

        public void Dispose() => _stopping.Dispose();

        private async Task SuperviseAsync(Task loop)
        {
            try
            {
                await loop;
            }
            catch (Exception e) when (!_stopping.IsCancellationRequested)
            {
                failure.Report(name, e);
            }
        }
    }
}
