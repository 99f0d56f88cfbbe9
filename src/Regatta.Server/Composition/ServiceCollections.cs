using System.Diagnostics.CodeAnalysis;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.DependencyInjection.Extensions;
using Microsoft.Extensions.Hosting;

namespace Regatta.Server.Composition;

/// <summary>Every component is a singleton.</summary>
internal static class ServiceCollections
{
    // Tells the Native AOT compiler not to trim public constructors, which dependency injection calls by reflection.
    private const DynamicallyAccessedMemberTypes PreservedConstructors = DynamicallyAccessedMemberTypes.PublicConstructors;

    public static T Get<T>(this IServiceProvider provider)
        where T : notnull => provider.GetRequiredService<T>();

    public static T Create<[DynamicallyAccessedMembers(PreservedConstructors)] T>(
        this IServiceProvider provider, params object[] arguments) =>
        ActivatorUtilities.CreateInstance<T>(provider, arguments);

    public static IServiceCollection Add<[DynamicallyAccessedMembers(PreservedConstructors)] T>(this IServiceCollection services)
        where T : class => services.AddSingleton<T>();

    /// <summary>Registers a component, and plugs it into a seam. Call this once for each seam that the component implements.</summary>
    public static IServiceCollection AddAs<TSeam, [DynamicallyAccessedMembers(PreservedConstructors)] T>(this IServiceCollection services)
        where TSeam : class
        where T : class, TSeam
    {
        services.TryAddSingleton<T>();
        return services.AddSingleton<TSeam>(static provider => provider.Get<T>());
    }

    /// <summary>Registers what a seam does unless a feature, earlier or later, plugs into it.</summary>
    public static IServiceCollection AddDefault<TSeam, [DynamicallyAccessedMembers(PreservedConstructors)] T>(
        this IServiceCollection services)
        where TSeam : class
        where T : class, TSeam
    {
        services.TryAddSingleton<TSeam, T>();
        return services;
    }

    /// <summary>Registers a component with an HTTP client of its own. The component sets the time limits of its requests.</summary>
    public static IServiceCollection AddWithHttp<[DynamicallyAccessedMembers(PreservedConstructors)] T>(
        this IServiceCollection services, Func<HttpMessageHandler> newHandler)
        where T : class => services
        .AddKeyedSingleton<HttpClient>(typeof(T), (_, _) => new HttpClient(newHandler()) { Timeout = Timeout.InfiniteTimeSpan })
        .AddSingleton(static provider => provider.Create<T>(provider.GetRequiredKeyedService<HttpClient>(typeof(T))));

    /// <summary>Registers a startup step. Services that are registered later start only after this step has completed.</summary>
    public static IServiceCollection AddStartStep<T>(this IServiceCollection services, Func<T, CancellationToken, Task> step)
        where T : notnull => services.AddSingleton<IHostedService>(provider => new StartStep(token => step(provider.Get<T>(), token)));

    /// <summary>
    /// Registers a background loop that runs until it finishes or the node stops. Startup continues once the loop first yields. If the loop
    /// fails, the node stops.
    /// </summary>
    public static IServiceCollection AddLoop<T>(this IServiceCollection services, Func<T, Func<CancellationToken, Task>> loop)
        where T : notnull => services.AddSingleton<IHostedService>(
            provider => new BackgroundLoop(
                typeof(T).Name, token => loop(provider.Get<T>())(token), provider.Get<FailingLoops>(),
                provider.Get<BackgroundLoopFailure>()));

    private sealed class StartStep(Func<CancellationToken, Task> step) : IHostedService
    {
        public Task StartAsync(CancellationToken cancellationToken) => step(cancellationToken);

        public Task StopAsync(CancellationToken cancellationToken) => Task.CompletedTask;
    }

    private sealed class BackgroundLoop(string name, Func<CancellationToken, Task> run, FailingLoops health, BackgroundLoopFailure failure)
        : IHostedService, IDisposable
    {
        private readonly CancellationTokenSource _stopping = new();
        private Task _task = Task.CompletedTask;

        public Task StartAsync(CancellationToken cancellationToken)
        {
            _task = SuperviseAsync(health.RunAsync(name, () => run(_stopping.Token)));
            return Task.CompletedTask;
        }

        // Wait for the loop even if the shutdown is cancelled: the loop must end before the components that it uses are disposed.
        public async Task StopAsync(CancellationToken cancellationToken)
        {
            await _stopping.CancelAsync();
            await _task;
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
